"""A release's bundle contains all images that the planner assigns, and Fairlead's own images."""

from __future__ import annotations

import pytest

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.bundle import kubernetes_release
from fairlead_cli.bundle.projects import PROJECTS
from fairlead_cli.lab.images import image_source as lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_controller.plan import catalog
from fairlead_wire.errors import Invalid

VERSION = "v1.37.2"


def test_every_supported_release_can_be_bundled() -> None:
    assert load_recipes(ROOT).releases == list(catalog.RELEASES)


@pytest.mark.parametrize("version", [*catalog.RELEASES, "v1.36.80", "v1.37.21"])
def test_every_catalog_image_is_in_bundle(version: str) -> None:
    recipes = load_recipes(ROOT, version)
    assert bool(kubernetes_release.list_caveats(version, BuildVariant(recipes, "source", "amd64"))) == (
        version not in catalog.RELEASES
    )
    names = kubernetes_release.list_kubernetes_release_recipes(version, recipes)
    tags = {image for name in names for image in recipes.recipes[name].images}
    assert set(catalog.get_kubernetes_release(version).images.values()) <= tags
    assert {"agent", "controller", "registry", "restic"} <= set(names)


def test_releases_share_every_image_but_those_of_kubernetes_itself() -> None:
    first, second = (
        set(kubernetes_release.list_kubernetes_release_recipes(version, load_recipes(ROOT)))
        for version in ("v1.37.2", "v1.37.3")
    )
    programs = {"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet"}
    assert (first - second, second - first) == (programs, {f"{name}@v1.37.3" for name in programs})


def test_lab_bundle_has_all_lab_images() -> None:
    names = kubernetes_release.list_kubernetes_release_recipes(VERSION, load_recipes(ROOT), for_lab=True)
    assert {*lab.COMPONENTS, *lab.HOST_IMAGES, *lab.AGENT_IMAGES} <= set(names)


def test_unsupported_release_is_rejected_with_alternatives() -> None:
    with pytest.raises(Invalid, match=r"v1\.30\.0") as caught:
        kubernetes_release.list_kubernetes_release_recipes("v1.30.0", load_recipes(ROOT, "v1.30.0"))
    assert all(version in caught.value.message for version in catalog.RELEASES)
    assert "--kubernetes v1.37.2" in caught.value.next_step


def test_every_image_and_program_has_licensed_project() -> None:
    names = kubernetes_release.list_kubernetes_release_recipes(VERSION, load_recipes(ROOT), for_lab=True)
    assert {*names, *kubernetes_release.PROGRAMS} <= set(PROJECTS)
