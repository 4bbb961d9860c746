"""Lists the recipes whose images belong in the bundle of a Kubernetes release."""

from __future__ import annotations

from collections.abc import Collection

from fairlead_cli.builder.kubernetes_releases import KUBERNETES, get_minor_version
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.upstream.unverified import list_unverified
from fairlead_cli.builder.variant import BuildVariant
from fairlead_wire.errors import Invalid
from fairlead_wire.images.addon_images import ADDON_IMAGES

CONTAINERD, RESTIC = "containerd", "restic"
"""Bundles of Fairlead 0.2.0 and earlier do not have these images."""
HELM = "helm"
COMPONENTS = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "api-proxy",
    "keepalived",
    "cri-dockerd",
    CONTAINERD,
    "kubelet",
    "kube-proxy",
    "flannel",
    "coredns",
    "pause",
)
ADDONS = (*ADDON_IMAGES, "network-policies", HELM)
"""The images of optional add-ons and of `spec.charts`. Older bundles have none of them."""
FAIRLEAD_IMAGES = ("agent", "controller")
REGISTRY = "registry"  # runs next to the controller, and as a pull-through cache on each zone's seed
FLEET_IMAGES = frozenset((*FAIRLEAD_IMAGES, REGISTRY, RESTIC))
"""The images that every fleet gets, because seeds and volume operations need them without a change to a spec."""
STANDARD_IMAGES = (*COMPONENTS, *ADDONS, *sorted(FLEET_IMAGES))
LAB_IMAGES = ("python-base", "lab-node", "nginx")
"""The additional images for `fairlead lab up --bundle`: the agent's base, the server, and the walkthrough's pod."""
PROGRAMS = ("kubectl",)


def list_kubernetes_release_recipes(
    version: str, recipes: RecipeCatalog, *, for_lab: bool = False, only: Collection[str] = ()
) -> list[str]:
    """Return the sorted recipe names for a release's bundle. Raises Invalid if the release is not supported.

    `recipes` must have been loaded for this version. `only` replaces the standard images.
    """
    if version not in recipes.releases:
        advice = f"Use --kubernetes {recipes.release}, or a version of Fairlead that supports {version}."
        minors = " and ".join(dict.fromkeys(map(get_minor_version, recipes.releases)))
        raise Invalid(
            f"Kubernetes {version} is not supported. This version of Fairlead supports any patch of {minors}, "
            f"such as {format_release_list(recipes.releases)}.",
            advice,
        )
    if unknown := set(only).difference(STANDARD_IMAGES):
        raise Invalid(f"Unknown image `{min(unknown)}`.", f"Choose from: {', '.join(sorted(STANDARD_IMAGES))}.")
    return [
        recipes.resolve_for_release(name, version)
        for name in sorted({*(only or STANDARD_IMAGES), *(LAB_IMAGES if for_lab else ())})
    ]


def list_programs(only: Collection[str]) -> tuple[str, ...]:
    """Return the programs of a bundle. A partial bundle has kubectl only if it has the kubelet."""
    return PROGRAMS if not only or "kubelet" in only else ()


def list_caveats(
    version: str, variant: BuildVariant, only: Collection[str] = (), *, for_lab: bool = False
) -> list[str]:
    """Return lines that name each untested version, and every input of a bundle that Fairlead does not pin."""
    recipes = variant.recipes
    lines = []
    if recipes.modules[recipes.resolve_for_release(KUBERNETES, version)].unpinned_release:
        lines.append(f"This version of Fairlead was not tested with Kubernetes {version}.")
    names = list_kubernetes_release_recipes(version, recipes, for_lab=for_lab, only=only)
    modules = {binary.module for name in names for binary in recipes.recipes[name].binaries}
    for program, patch in sorted(recipes.versions.items()):
        module = recipes.resolve_for_release(program, version)
        if module in modules and recipes.modules[module].unpinned_release:
            lines.append(f"This version of Fairlead was not tested with {program} {patch}.")
    if unverified := list_unverified(variant, names, list_programs(only), version):
        lines += ["Fairlead has no checksums for:", *(f"  {line}" for line in unverified)]
    return lines


def format_release_list(releases: list[str]) -> str:
    """Join release names as in "v1.37.2 and v1.37.3"."""
    *others, newest = releases
    return f"{', '.join(others)} and {newest}" if others else newest
