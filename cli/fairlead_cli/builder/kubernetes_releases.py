"""Derives the recipes of additional Kubernetes releases, which differ only in image tag and Go module pins. No I/O.

`go/kubernetes/go.mod` pins the default release. Each `vX.Y.Z.mod` next to it pins another one, whose recipes are named
like `kubelet@vX.Y.Z`. A minor version that needs another etcd pins it in `go/etcd/vX.Y.mod`, which adds the recipe
`etcd@vX.Y`. All other images are shared by all releases.

A patch without a .mod file gets its recipes on request, and its pins when it is compiled.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from fairlead_cli.builder.recipe import GoModule, Recipe

KUBERNETES = "kubernetes"  # the Go module that has a variant for each release
ETCD = "etcd"  # the Go module and recipe that can have a variant for each minor version
PINS_GLOB = "v*.mod"
ETCD_PIN = re.compile(r"^(?:require)?\s*go\.etcd\.io/etcd/server/v3 v(\S+)", re.MULTILINE)


def add_release_suffix(name: str, release: str) -> str:
    """Return the name of a release's variant of a recipe or Go module, such as `kubelet@v1.37.3`."""
    return f"{name}@{release}"


def strip_release_suffix(name: str) -> str:
    """Return a recipe or module name without its release, which is also the name of its directory."""
    return name.partition("@")[0]


def get_minor_version(release: str) -> str:
    """Return a release without its patch number, such as "v1.37" for "v1.37.2"."""
    return release.rpartition(".")[0]


def find_template_release(release: str, pinned: Iterable[str]) -> str:
    """Return the newest pinned release of a release's minor version, or "" if the release is not supported."""
    minor, _, patch = release.rpartition(".")
    siblings = sort_releases(other for other in pinned if get_minor_version(other) == minor)
    return siblings[-1] if siblings and re.fullmatch("0|[1-9][0-9]{0,2}", patch) else ""


def parse_etcd_version(pins: str) -> str:
    """Return the version of etcd that a .mod file pins, such as "3.6.18", or "" if it pins none."""
    match = ETCD_PIN.search(pins)
    return match[1] if match else ""


def derive_recipes(recipes: Mapping[str, Recipe], default_release: str, release: str) -> dict[str, Recipe]:
    """Return a release's variants of the recipes that are tagged with the default release. They are built on demand."""
    versioned = {name: recipe for name, recipe in recipes.items() if _list_image_tags(recipe) == {default_release}}
    return {
        add_release_suffix(name, release): retag_recipe(recipe, release, KUBERNETES, release)
        for name, recipe in versioned.items()
    }


def derive_module(module: GoModule, default_release: str, release: str) -> GoModule:
    """Return a release's variant of a Go module, with its own pins and its version in the linker flags."""
    minor = release.split(".")[1]
    flags = tuple(
        re.sub(r"(?<=\.gitMinor=)\d+", minor, flag.replace(default_release, release)) for flag in module.ldflags
    )
    return module.model_copy(update={"pins": f"{release}.mod", "version": release.removeprefix("v"), "ldflags": flags})


def retag_recipe(recipe: Recipe, tag: str, module: str, release: str) -> Recipe:
    """Return an on-demand copy of a recipe that has another image tag and uses a release's variant of a Go module."""
    images = tuple(f"{image.rpartition(':')[0]}:{tag}" for image in recipe.images)
    binaries = tuple(
        binary.model_copy(update={"module": add_release_suffix(module, release)}) if binary.module == module else binary
        for binary in recipe.binaries
    )
    return recipe.model_copy(update={"images": images, "binaries": binaries, "on_demand": True})


def sort_releases(releases: Iterable[str]) -> list[str]:
    """Sort release names by version, oldest first."""
    return sorted(releases, key=lambda release: [int(part) for part in release.removeprefix("v").split(".")])


def _list_image_tags(recipe: Recipe) -> set[str]:
    """Return the tags of a recipe's image references, such as "v1.37.2"."""
    return {image.rpartition(":")[2] for image in recipe.images}
