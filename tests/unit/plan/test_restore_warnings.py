"""The risks that the preview of an etcd restore names."""

from dataclasses import replace

import pytest

from fairlead_controller.api.actions.restore.image_builds import list_lost_images
from fairlead_controller.api.actions.restore.preview import Comparison, PlannedRestore, build_preview
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import choose_pins
from fairlead_controller.plan.operations.restore.restore_requests import plan_restore
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.planner.restore_world import NOW, RECORD, build_restore_world
from fairlead_testing.planner.world import build_cluster

GPU_POOL = {"pools": {"gpu": {"match": {"gpu": "true"}, "runtime": "containerd"}}}


def list_effects(cluster=None, **fields):
    state = build_restore_world().snapshot()
    phased = plan_restore(state, RECORD, 0, "op-1", NOW)
    restored = replace(cluster or state.cluster, phased=phased)
    return build_preview(PlannedRestore(state, phased, restored, RECORD, **fields), Comparison()).effects


@pytest.mark.parametrize(
    ("spec", "name", "is_needed"),
    [
        ({"addons": {"metricsServer": True}}, "metrics-server", True),
        ({}, "metrics-server", False),
        ({"runtime": "docker", "workers": {}, **GPU_POOL}, catalog.CONTAINERD, True),
        ({"runtime": "docker"}, catalog.CONTAINERD, False),
    ],
)
def test_preview_names_the_lost_images_of_addons_and_pools(spec, name, is_needed):
    cluster, before, after = build_cluster(**spec), FakeFleetImages(), FakeFleetImages()
    release = catalog.get_cluster_release(cluster)
    lost = release.get_image(name)
    before.add_images(*map(build_fleet_image, release.images.values()))
    after.add_images(*(build_fleet_image(image) for image in release.images.values() if image != lost))
    cluster = replace(cluster, image_pins=choose_pins(release, None, before.get_platform_images))
    effects = list_effects(lost_images=list_lost_images(cluster, after.get_platform_images))
    assert any(lost in effect for effect in effects) is is_needed


@pytest.mark.parametrize("is_drill", [False, True])
def test_preview_in_a_drill_names_the_shared_file_system(is_drill):
    cluster = build_cluster(addons={"sharedStorage": {"path": "/mnt/shared"}})
    assert any("/mnt/shared" in effect for effect in list_effects(cluster, is_drill=is_drill)) is is_drill


@pytest.mark.parametrize(("edition", "count"), [(Edition.RECORDED_VERSIONS, 1), (LATEST_EDITION, 0)])
def test_preview_warns_if_private_images_can_lose_their_admission_policy(edition, count):
    cluster = replace(build_cluster(tenants={"shop": {}}), edition=edition)
    assert len(list_effects(cluster, has_tenant_images=True)) == len(list_effects(cluster)) + count
