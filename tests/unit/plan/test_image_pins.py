"""A revision pins the fleet's image builds, so that a rebuilt image is a change that the plan shows."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import choose_pins
from fairlead_controller.plan.impact.images import ImageChangeKind, list_image_changes
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.plan.status.image_builds import MISSING_IMAGES, NEW_IMAGES
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.planner.concerns import (
    list_cluster_warnings,
)
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.images.build_tags import add_build_tag, has_build_tag, strip_build_tag
from fairlead_wire.images.platforms import AMD64, ARM64
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import get_series
from fairlead_wire.protocol.task_images import list_addon_images

RELEASE = catalog.get_kubernetes_release("v1.37.2")
METRICS, KUBELET, API_PROXY = "metrics-server", catalog.KUBELET, catalog.API_PROXY
SPEC = {"workers": {}, "addons": {"metricsServer": True}}


def import_images(fleet: FakeFleetImages, *names: str, platform: str = AMD64, build: str = "") -> None:
    """Add the named images of the release to the fleet, or all of them."""
    references = [RELEASE.get_image(name) for name in names or RELEASE.images]
    fleet.add_images(*(build_fleet_image(reference, platform=platform, build=build) for reference in references))


def get_build(name: str, *platforms: str, build: str = "") -> str:
    """Return the build tag of an image that `import_images` added."""
    reference = RELEASE.get_image(name)
    images = (build_fleet_image(reference, platform=platform, build=build) for platform in platforms or [AMD64])
    return add_build_tag(reference, (image.image_id for image in images))


def accept_revision(world: World, fleet: FakeFleetImages) -> None:
    """Store the next revision with an unchanged spec, as `apply` does."""
    pins = choose_pins(RELEASE, world.cluster, fleet.get_platform_images)
    world.cluster = replace(world.cluster, revision=world.cluster.revision + 1, image_pins=pins)


def create_cluster(fleet: FakeFleetImages, *architectures: str) -> World:
    """Return a converged cluster with an amd64 control plane node and a worker of each architecture."""
    workers = (build_node(number, architecture=name) for number, name in enumerate(architectures, 2))
    world = World((build_node(), *workers), build_cluster(controlPlane={"nodes": ["lab-1"]}, **SPEC))
    accept_revision(world, fleet)
    world.run()
    return world


def get_task_image(world: World, node: str, component: str) -> str:
    return world.assignments[f"id-{node}"].find_task(component).image


def list_replacements(world: World) -> set[tuple[str, str]]:
    return {(move.node, move.component) for move in world.plan() if move.action is MoveAction.REPLACE}


def list_changes(world: World) -> set[tuple[str, str, ImageChangeKind]]:
    return {(change.old, change.new, change.kind) for change in list_image_changes(world.snapshot())}


def list_warnings(world: World, fleet: FakeFleetImages) -> list[str]:
    concerns = list(
        list_cluster_warnings(
            world.snapshot(), "images-not-applied", "images-missing", lookup_image=fleet.get_platform_images
        )
    )
    assert all(concern.warning for concern in concerns)
    return [concern.subject for concern in concerns]


def get_metrics_image(world: World) -> str:
    """Return the image of the metrics-server Deployment, and check that every node is told to pull it."""
    [deployment] = (spec for spec in world.assignments["id-lab-1"].objects if spec.name.startswith("deployment/"))
    [container] = json.loads(deployment.manifest)["spec"]["template"]["spec"]["containers"]
    assert {list_addon_images(assignment) for assignment in world.assignments.values()} == {(container["image"],)}
    return container["image"]


@pytest.fixture
def fleet() -> FakeFleetImages:
    images = FakeFleetImages()
    import_images(images)
    return images


def test_every_image_of_a_node_is_a_build_that_the_fleet_serves(fleet: FakeFleetImages) -> None:
    addons = {"metricsServer": True, "localStorage": {}, "sharedStorage": {"path": "/mnt/shared"}, "ingress": {}}
    addons["loadBalancer"] = {"addresses": ["172.30.0.200-172.30.0.210"]}
    world = World((build_node(),), build_cluster(addons=addons))
    accept_revision(world, fleet)
    [node_diff] = compute_cluster_diff(world.snapshot()).staying
    required = list_required_images(node_diff.desired)
    assert all(has_build_tag(image) and fleet.get_platform_images(image) for image in required)
    manifests = "".join(spec.manifest for spec in node_diff.desired.objects)
    for image in list_addon_images(node_diff.desired):
        assert manifests.count(strip_build_tag(image)) == manifests.count(image) > 0


def test_rebuilt_images_replace_only_their_containers(fleet: FakeFleetImages) -> None:
    world, names = create_cluster(fleet, "amd64"), (API_PROXY, catalog.PAUSE, METRICS)
    import_images(fleet, *names, build="2")
    assert (world.plan(), list_warnings(world, fleet)) == ((), [NEW_IMAGES]), "an import alone changes nothing"
    accept_revision(world, fleet)
    assert list_replacements(world) == {
        (node, component) for node in ("lab-1", "lab-2") for component in (API_PROXY, catalog.CRI_DOCKERD)
    }
    assert list_changes(world) == {
        (get_build(name), get_build(name, build="2"), ImageChangeKind.REBUILT) for name in names
    }
    world.run()
    assert (get_metrics_image(world), list_warnings(world, fleet)) == (get_build(METRICS, build="2"), [])


def test_a_broken_build_stops_at_the_first_node(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet, "amd64")
    import_images(fleet, KUBELET, build="2")
    accept_revision(world, fleet)
    world.broken = {move.to_hash for move in world.plan()}
    world.run()
    assert world.progress().failure
    assert get_task_image(world, "lab-2", KUBELET) == get_build(KUBELET)


def test_identical_and_unused_images_change_nothing(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet)
    import_images(fleet)
    import_images(fleet, catalog.KEEPALIVED, "traefik", build="2")
    assert list_warnings(world, fleet) == []
    accept_revision(world, fleet)
    assert world.plan() == ()


def test_another_platform_replaces_no_component(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet)
    import_images(fleet, platform=ARM64)
    accept_revision(world, fleet)
    assert list_replacements(world) == set()
    change = (get_build(METRICS), get_build(METRICS, AMD64, ARM64), ImageChangeKind.PLATFORM_ADDED)
    assert list_changes(world) == {change}


def test_each_node_runs_the_build_of_its_platform(fleet: FakeFleetImages) -> None:
    import_images(fleet, platform=ARM64)
    world = create_cluster(fleet, "arm64")
    images = [get_task_image(world, node, KUBELET) for node in ("lab-1", "lab-2")]
    assert images == [get_build(KUBELET, AMD64), get_build(KUBELET, ARM64)]
    assert get_metrics_image(world) == get_build(METRICS, AMD64, ARM64)
    import_images(fleet, KUBELET, platform=ARM64, build="2")
    accept_revision(world, fleet)
    assert list_replacements(world) == {("lab-2", KUBELET)}


def test_a_platform_without_pins_uses_plain_tags(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet, "arm64")
    assert get_task_image(world, "lab-1", KUBELET) == get_build(KUBELET)
    assert get_task_image(world, "lab-2", KUBELET) == RELEASE.get_image(KUBELET)
    assert (get_metrics_image(world), list_warnings(world, fleet)) == (RELEASE.get_image(METRICS), [])


def test_a_joining_node_gets_the_pinned_build_and_not_the_newest(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet)
    import_images(fleet, build="2")
    world.nodes += (build_node(2),)
    world.run()
    assert get_task_image(world, "lab-2", KUBELET) == get_build(KUBELET)


def test_a_cluster_with_plain_tags_switches_to_builds_with_the_next_apply(fleet: FakeFleetImages) -> None:
    world = create_cluster(FakeFleetImages())
    assert (list_warnings(world, FakeFleetImages()), list_warnings(world, fleet)) == ([], [NEW_IMAGES])
    accept_revision(world, fleet)
    assert {kind for _, _, kind in list_changes(world)} == {ImageChangeKind.PINNED}


def test_a_pin_outlasts_its_tag_while_the_build_is_served(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet)

    def find_builds_only(reference: str):
        return fleet.get_platform_images(reference) if has_build_tag(reference) else {}

    assert choose_pins(RELEASE, world.cluster, find_builds_only) == world.cluster.image_pins


async def test_a_deleted_build_returns_to_the_plain_tag(fleet: FakeFleetImages) -> None:
    world, etcd = create_cluster(fleet), RELEASE.get_image(catalog.ETCD)
    await fleet.delete(ImageDeletion(normalize_reference(etcd), force=True))
    assert list_warnings(world, fleet) == [MISSING_IMAGES]
    accept_revision(world, fleet)
    assert list_changes(world) == {(get_build(catalog.ETCD), etcd, ImageChangeKind.UNPINNED)}


def test_an_empty_registry_changes_no_node_and_names_the_bundle(fleet: FakeFleetImages) -> None:
    import_images(fleet, platform=ARM64)
    world, restored = create_cluster(fleet, "arm64"), FakeFleetImages()
    for platform, lost in ((AMD64, f"{AMD64} and {ARM64}"), (ARM64, ARM64)):
        accept_revision(world, restored)
        [concern] = list_cluster_warnings(
            world.snapshot(), "images-not-applied", "images-missing", lookup_image=restored.get_platform_images
        )
        assert (world.plan(), concern.subject) == ((), MISSING_IMAGES)
        assert all(term in concern.cure for term in ("fairlead images bundle import", RELEASE.version, f"for {lost}."))
        import_images(restored, platform=platform)
    accept_revision(world, restored)
    assert (world.plan(), list_warnings(world, restored)) == ((), [])


def test_the_remedy_for_missing_builds_names_the_clusters_patches(fleet: FakeFleetImages) -> None:
    world = create_cluster(fleet)
    patch = f"{get_series(RELEASE.versions['etcd'])}.90"
    patched = catalog.get_patched_release(RELEASE.version, {"etcd": patch})
    fleet.add_images(build_fleet_image(patched.get_image(catalog.ETCD)))
    world.cluster = replace(world.cluster, image_pins=choose_pins(patched, None, fleet.get_platform_images))
    [concern] = list_cluster_warnings(world.snapshot(), "images-missing", lookup_image=lambda _: {})
    assert f"--with=etcd={patch}" in concern.cure


def test_an_addon_never_names_a_mix_of_builds_that_the_fleet_does_not_serve(fleet: FakeFleetImages) -> None:
    import_images(fleet, platform=ARM64)
    world, restored = create_cluster(fleet, "arm64"), FakeFleetImages()
    import_images(restored, build="2")
    accept_revision(world, restored)
    world.run()
    assert get_metrics_image(world) == get_build(METRICS, AMD64, ARM64)
    assert get_task_image(world, "lab-1", KUBELET) == get_build(KUBELET, build="2")
    assert get_task_image(world, "lab-2", KUBELET) == get_build(KUBELET, ARM64)


def test_older_editions_keep_their_traefik_until_a_plan_shows_the_change() -> None:
    old, new = "docker.io/library/traefik:v3.7.13", RELEASE.get_image("traefik")
    old_crds, new_crds = "fairlead/gateway-api:v1.6.1", RELEASE.get_image("gateway-api")
    cluster = build_cluster(99, addons={"ingress": {}})
    world = World((build_node(),), replace(cluster, edition=Edition.STRICTER_ADDONS))
    world.run()
    assert {old, old_crds} <= set(list_addon_images(world.assignments["id-lab-1"]))
    world.cluster = replace(cluster, revision=100)
    assert list_changes(world) >= {(old, new, ImageChangeKind.VERSION), (old_crds, new_crds, ImageChangeKind.VERSION)}
