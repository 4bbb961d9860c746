"""The controller accepts any patch of a supported minor version whose images the fleet has."""

from dataclasses import replace

import pytest

from fairlead_controller.model.fleet_image import ImageInventory
from fairlead_controller.plan import catalog
from fairlead_controller.plan.validation.component_options import describe_unchecked_options
from fairlead_controller.plan.validation.preflight.images import check_bundle, choose_default_version
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_testing.images.fake_fleet_images import build_fleet_image
from fairlead_testing.planner.world import build_cluster, build_converged_world, build_spec


@pytest.mark.parametrize("version", ["v1.35.9", "v1.38.0", "v1.37.09", "v1.37", "1.37.9", "v1.37.9-rc.0", ""])
def test_other_versions_are_not_supported(version):
    assert not catalog.is_supported(version)


def test_patch_upgrade_and_downgrade_replace_only_kubernetes():
    world = build_converged_world()
    for version in ("v1.37.21", "v1.37.0"):
        world.apply(kubernetes=version)
        assert {move.component for move in world.plan()} - {""} == set(catalog.VERSIONED_COMPONENTS)
        world.run()
        assert world.assignments["id-lab-1"].find_task("kubelet").image == f"fairlead/kubelet:{version}"


@pytest.mark.parametrize("version", ["v1.36.80", "v1.37.21"])
def test_options_are_checked_with_the_schemas_of_the_minor_version(version):
    spec = build_spec(kubernetes=version, components={name: {"args": {"v": "2"}} for name in ("kubelet", "etcd")})
    assert not any(describe_unchecked_options(spec, load_option_schemas(version)))


def test_moving_to_an_untested_patch_requires_its_images():
    older, patch = build_cluster(kubernetes="v1.36.8"), build_cluster(kubernetes="v1.37.9")
    pins = {image: {"linux/amd64": "sha256:1"} for image in catalog.get_kubernetes_release("v1.37.9").images.values()}
    assert any(check_bundle(None, patch))
    assert any(check_bundle(older, patch))
    assert not any(check_bundle(older, replace(patch, image_pins=pins)))
    assert not any(check_bundle(patch, patch))
    assert not any(check_bundle(None, older))


def test_nodes_are_checked_for_the_newest_imported_patch():
    images = [build_fleet_image(f"docker.io/fairlead/kubelet:{tag}") for tag in ("v1.37.3", "v1.37.10", "v1.99.0")]
    inventory = ImageInventory({image.reference: {image.platform: image} for image in images})
    assert choose_default_version(inventory) == "v1.37.10"
