"""Control plane nodes get the Helm image once a spec has charts, and no other cluster notices the image."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.assignments import build_desired_assignments
from fairlead_controller.plan.desired.image_pins import choose_pins
from fairlead_controller.plan.desired.spec_images import list_revision_image_names
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.rollout.helm_changes import HelmReleaseInputs, add_helm_releases
from fairlead_controller.plan.rollout.prefetch import list_images_to_prefetch
from fairlead_controller.plan.status.image_builds import NEW_IMAGES
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.planner.concerns import (
    list_cluster_warnings,
)
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, Chart, encode_fields
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task_images import list_addon_images

RELEASE = catalog.get_kubernetes_release(catalog.DEFAULT_VERSION)
HELM = RELEASE.get_image(catalog.HELM)
SPEC = {"controlPlane": {"nodes": ["lab-1"]}, "workers": {}}


def create_cluster() -> World:
    world = World((build_node(1), build_node(2)), build_cluster(**SPEC))
    world.run()
    return world


def import_helm(build: str = "") -> FakeFleetImages:
    fleet = FakeFleetImages()
    fleet.add_images(build_fleet_image(HELM, build=build))
    return fleet


def pin_images(world: World, fleet: FakeFleetImages) -> None:
    world.cluster = replace(world.cluster, image_pins=choose_pins(RELEASE, world.cluster, fleet.get_platform_images))


def apply_charts(world: World, *names: str) -> None:
    spec = build_cluster(**SPEC, charts=[{"name": name, "chart": f"./{name}"} for name in names]).spec
    files = {f"{CHART_FILE_PREFIX}{entry.key}": encode_fields(Chart(digest="1")) for entry in spec.spec.charts}
    candidate = replace(world.cluster, revision=world.cluster.revision + 1, spec=spec, files=files)
    world.cluster = add_helm_releases(candidate, world.cluster, HelmReleaseInputs({}))


def add_chart(world: World) -> None:
    apply_charts(world, "shop")


def build_assignments(world: World) -> dict[str, Assignment]:
    state = world.snapshot()
    return dict(build_desired_assignments(state, plan_membership(state)))


def list_warnings(world: World, fleet: FakeFleetImages) -> list[str]:
    return [
        concern.subject
        for concern in list_cluster_warnings(
            world.snapshot(), "images-not-applied", "images-missing", lookup_image=fleet.get_platform_images
        )
    ]


def test_pinned_helm_image_changes_no_assignment_without_charts() -> None:
    world = create_cluster()
    before = build_assignments(world)
    pin_images(world, import_helm())
    assert HELM in world.cluster.image_pins
    assert build_assignments(world) == before


def test_rebuilt_helm_image_is_reported_only_with_charts() -> None:
    world = create_cluster()
    pin_images(world, import_helm())
    rebuilt = import_helm(build="2")
    assert list_warnings(world, rebuilt) == []
    add_chart(world)
    assert list_warnings(world, rebuilt) == [NEW_IMAGES]


def test_first_chart_prefetches_the_pinned_build_on_control_plane_nodes() -> None:
    world = create_cluster()
    pin_images(world, import_helm())
    assert list_images_to_prefetch(world.snapshot()) == {}
    add_chart(world)
    build = add_build_tag(HELM, [build_fleet_image(HELM).image_id])
    assert list_images_to_prefetch(world.snapshot()) == {"id-lab-1": (normalize_reference(build),)}


def test_helm_image_is_needed_until_the_last_release_is_uninstalled() -> None:
    world = create_cluster()
    pin_images(world, import_helm())
    add_chart(world)
    kept = list_addon_images(build_assignments(world)["id-lab-1"])
    apply_charts(world)
    assert list_addon_images(build_assignments(world)["id-lab-1"]) == kept
    assert list_warnings(world, import_helm(build="2")) == [NEW_IMAGES]
    assert catalog.HELM in list_revision_image_names(world.cluster)

    world.cluster = replace(world.cluster, revision=world.cluster.revision + 1, files={})
    assert len(list_addon_images(build_assignments(world)["id-lab-1"])) == len(kept) - 1
    assert catalog.HELM not in list_revision_image_names(world.cluster)
