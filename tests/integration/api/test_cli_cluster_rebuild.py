"""`fairlead cluster rebuild` and `node add` after the loss of every server, with fake agents and without SSH."""

import json
import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

from fairlead.api.v1.fleet_pb2 import ConfirmFleetRequest
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.restores_pb2 import RestoreSnapshotRequest
from fairlead.api.v1.restores_pb2_grpc import RestoreServiceStub
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy
from fairlead_controller.model.edition import Edition, list_edition_changes
from fairlead_controller.model.fleet_image import ImageInventory
from fairlead_controller.plan import catalog
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.process.backup_restore import mark_restored
from fairlead_testing.controller.api_server import open_user_channel, run_threaded_server
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.restore_agent import SNAPSHOT, run_restorable_cluster
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.install_servers import build_server

pytestmark = pytest.mark.slow

REBUILD = ("cluster", "rebuild", "lab", "--yes", "lab")


@pytest.fixture
def beside(tmp_path, monkeypatch):
    """A controller whose registry has the images for two platforms."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    images = FakeFleetImages()
    images.open("192.0.2.1:7072")
    images.add_images(*build_bundle(), *build_bundle(platform="linux/arm64"))
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(fake_images=images)) as controller:
        yield controller


def build_bundle(version="v1.37.2", **options):
    return [
        build_fleet_image(reference, **options) for reference in catalog.get_kubernetes_release(version).images.values()
    ]


def replace_images(beside, images):
    async def refill_registry():
        beside.server.fake_images.inventory = ImageInventory({})
        beside.server.fake_images.add_images(*images)

    beside.do(refill_registry())


def read_pins(beside):
    return beside.store(lambda stored: stored.clusters.get("lab")).image_pins


def lose_everything(beside, control_plane="{nodes: [lab-1]}", size=2):
    """Create a cluster with one worker. Then disconnect all nodes, and mark the database as restored."""
    spec = f"{SPEC}  controlPlane: {control_plane}\n  workers: {{match: {{}}}}\n"
    lab = beside.do(beside.keep(run_restorable_cluster(beside.server, size, spec)))
    beside.do(lab.close())

    def restore(stored):
        record = replace(stored.snapshots.get(SNAPSHOT), copies=(SnapshotCopy(CopyLocation.CONTROLLER),))
        stored.snapshots.put(record)
        newer = replace(record.snapshot, name="lab-20260725-101500", created_ms=record.snapshot.created_ms + 1000)
        stored.snapshots.put(
            replace(record, snapshot=newer, copies=(SnapshotCopy(CopyLocation.NODE, "id-lab-1", "lab-1"),))
        )
        mark_restored(stored, Path("backup.db"), None, beside.server.clock.now())

    beside.store(restore)
    return lab


@pytest.mark.parametrize(
    ("control_plane", "names", "options"),
    [
        ("{nodes: [lab-1]}", "lab-1 lab-2", ()),
        ("{nodes: [lab-1]}", "new-1 new-2", ("--control-plane", "new-2")),
        ("{count: 3}", "lab-4 new-1 new-2 new-3", ()),
    ],
)
def test_cluster_returns_on_new_servers(beside, fairlead, monkeypatch, control_plane, names, options):
    lab = lose_everything(beside, control_plane, len(names := names.split()))
    lab.server.ahead += 61
    replace_images(beside, build_bundle(build="fresh"))
    result = json.loads(fairlead(*REBUILD, "-o", "json").out)
    assert (result["snapshot"], result["forgotten_nodes"]) == (f"snapshots/{SNAPSHOT}", [*lab.agents])
    fairlead(*REBUILD, "--control-plane", "a", "--control-plane", "b").expect_error("spec.controlPlane.nodes")
    assert fairlead(*REBUILD, *options).code == 0
    assert fairlead("snapshot", "undo", "lab", "-y").code == 1  # the new servers would create an empty cluster

    lab.agents.clear()
    hosts = [
        SimpleNamespace(
            name=name, target="", local_address="", client_address="", read=lambda *_, name=name: f"id-{name}"
        )
        for name in names
    ]
    servers = [build_server(number, host, hostname=host.name) for number, host in enumerate(hosts)]
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext(servers))
    monkeypatch.setattr(
        "fairlead_cli.install.nodes._start_agent", lambda server, *_: beside.do(lab.connect(server.host.name))
    )
    added = fairlead("node", "add", *names, "-y")
    assert added.code == 0, added.err
    roles = sorted(claim.role.value for claim in beside.store(lambda stored: stored.claims.all()))
    assert roles == ["control-plane"] * (len(names) - 1) + ["worker"]
    assignments = beside.store(lambda stored: stored.assignments.get_many(f"id-{name}" for name in names))
    required = {image for assignment in assignments.values() for image in list_required_images(assignment)}
    assert {bool(lab.server.fake_images.get_platform_images(image)) for image in required} == {True}
    assert fairlead("snapshot", "confirm", "lab", "-y").code == 0


def test_nothing_changes_without_consent_or_while_a_node_may_have_survived(beside, fairlead, monkeypatch):
    lab = lose_everything(beside)
    monkeypatch.setattr("fairlead_cli.commands.cluster_rebuild.RECONNECT_TIMEOUT_SECONDS", 0)
    fairlead(*REBUILD).expect_error("reconnect")
    lab.server.ahead += 61
    assert fairlead(*REBUILD, "--dry-run").code == 0
    fairlead(*REBUILD[:-1], "shop").expect_error("--yes lab")
    fairlead(*REBUILD, "--snapshot", "lab-20260725-101500").expect_error("S3")

    sessions = lab.server.dispatch.sessions
    monkeypatch.setattr(lab, "_is_reachable", lambda name: f"id-{name}" in sessions.get_connected_ids())
    beside.do(lab.connect("other-1", cluster="other"))
    fairlead(*REBUILD).expect_error("fleet confirm")
    beside.do(lab.connect("lab-2"))
    fairlead(*REBUILD).expect_error("lab-2")
    assert beside.store(lambda stored: (bool(stored.fleets.get().restored_at), len(stored.claims.all()))) == (True, 2)


def lose_nodes(beside, *args):
    lab = lose_everything(beside, *args)
    lab.server.ahead += 61
    call(beside, FleetServiceStub, "ConfirmFleet", ConfirmFleetRequest())
    return lab


def call(beside, stub, method, request):
    async def send():
        async with open_user_channel(beside.server) as channel:
            return await getattr(stub(channel), method)(request)

    return beside.do(send())


def restore(beside, *names, **options):
    request = RestoreSnapshotRequest(snapshot=f"snapshots/{SNAPSHOT}", control_plane_nodes=names, **options)
    return call(beside, RestoreServiceStub, "RestoreSnapshot", request)


def test_restore_can_be_canceled_until_the_last_etcd_member_is_forgotten(beside, fairlead):
    lose_nodes(beside, "{count: 3}", 3)
    restore(beside)
    for name, is_last in (("lab-1", False), ("lab-2", False), ("lab-3", True)):
        result = fairlead("node", "forget", name, "-y")
        assert beside.store(lambda stored: stored.clusters.get("lab")).phased.irreversible is is_last
        assert (result.code, "no longer be canceled" in result.out + result.err) == (0, is_last)


def test_forget_and_undo_warn_of_a_rollback_without_quorum(beside, fairlead):
    lab = lose_nodes(beside, "{count: 3}", 3)
    restore(beside)
    for name, warns in (("lab-3", False), ("lab-2", True)):
        for result in (fairlead("node", "forget", name, "-y"), fairlead("snapshot", "undo", "lab", "--dry-run")):
            assert (result.code, "cluster recover lab" in result.out + result.err) == (0, warns)
    assert fairlead("snapshot", "undo", "lab", "-y").code == 0
    beside.do(lab.lose_quorum())
    result = fairlead("cluster", "recover", "lab", "-y")
    assert result.code == 0, result.err


@pytest.mark.parametrize("requests", [[["new-1"]], [["new-1"], ["new-2"]]])
def test_canceled_restore_reverts_the_control_plane_names(beside, fairlead, requests):
    lose_nodes(beside)
    for names in requests:
        restore(beside, *names)
    fairlead("cluster", "recover", "lab", "-y").expect_error("fairlead why lab")  # would lose the previous names
    assert fairlead("snapshot", "undo", "lab", "-y").code == 0
    assert beside.store(lambda stored: stored.clusters.get("lab")).spec.spec.control_plane.nodes == ("lab-1",)


def test_preview_token_covers_the_control_plane_names(beside):
    lose_nodes(beside)
    assert len({restore(beside, *names, validate_only=True).preview.token for names in ([], ["a"], ["b"])}) == 3


@pytest.mark.parametrize(("holder", "code"), [("other-1", 0), ("lab-2", 1)])
def test_rebuild_uses_a_replica_only_on_a_connected_node(beside, fairlead, holder, code):
    beside.do(lose_nodes(beside).connect("other-1", cluster="other"))
    copies = (SnapshotCopy(CopyLocation.REPLICA, f"id-{holder}", holder),)
    record = replace(beside.store(lambda stored: stored.snapshots.get(SNAPSHOT)), copies=copies)
    storage = beside.do(beside.server.storages.open_replicas(f"id-{holder}", None))
    storage.records[SNAPSHOT] = record
    storage.contents[SNAPSHOT] = b""  # the controller cannot copy this, so the replica stays the only copy
    beside.store(lambda stored: stored.snapshots.put(record))
    result = fairlead(*REBUILD, "--dry-run")
    assert result.code == code, result.err


def test_rebuild_continues_a_waiting_restore(beside, fairlead):
    lose_nodes(beside)
    restore(beside)
    result = fairlead(*REBUILD)
    assert result.code == 0, result.err
    assert not beside.store(lambda stored: stored.claims.all())


def test_only_lost_builds_are_replaced_as_previewed_until_a_cancellation(beside, fairlead):
    lose_nodes(beside)
    pins, original = read_pins(beside), restore(beside, validate_only=True).preview
    remaining = [
        item for item in build_bundle() + build_bundle(platform="linux/arm64") if "/etcd" not in item.reference
    ]
    replace_images(beside, remaining + build_bundle(build="fresh"))
    preview = restore(beside, validate_only=True).preview
    [effect] = set(preview.effects) - set(original.effects)
    assert ("etcd" in effect, "kubelet" in effect, preview.token == original.token) == (True, False, False)
    restore(beside, preview_token=preview.token)
    assert ["/etcd" in name for name, ids in read_pins(beside).items() if ids != pins[name]] == [True]
    assert fairlead("snapshot", "undo", "lab", "-y").code == 0
    assert read_pins(beside) == pins


@pytest.mark.parametrize("is_lost", [True, False])
@pytest.mark.parametrize("edition", [Edition.ACCESS_AND_ROTATION, Edition.POD_RUNTIMES])
def test_current_images_replace_lost_images_of_an_earlier_release(beside, edition, is_lost):
    lose_nodes(beside)
    released, current = catalog.get_kubernetes_release("v1.37.2", edition), catalog.get_kubernetes_release("v1.37.2")
    old_images = {reference: build_fleet_image(reference) for reference in released.images.values()}
    pins = {reference: {image.platform: image.image_id} for reference, image in old_images.items()}
    spec = beside.store(lambda stored: stored.clusters.get("lab")).spec
    beside.store(lambda stored: stored.clusters.add_revision(spec, SPEC, {}, 0, "", pins, edition))
    replace_images(beside, build_bundle(build="fresh") + ([] if is_lost else [*old_images.values()]))

    [change] = list_edition_changes(catalog.CONTAINERD, edition, Edition.PUBLIC_SERVERS)
    assert (change in " ".join(restore(beside, validate_only=True).preview.effects)) == is_lost
    restore(beside)

    cluster = beside.store(lambda stored: stored.clusters.get("lab"))
    expected = current if is_lost else released
    assert (cluster.edition, set(cluster.image_pins)) == (edition, set(expected.images.values()))
    assert catalog.get_cluster_release(cluster) == expected


@pytest.mark.parametrize(("survivor", "unchanged"), [("lab-1", {"linux/amd64", "linux/arm64"}), ("lab-2", set())])
def test_surviving_nodes_keep_builds_that_the_restore_need_not_replace(beside, survivor, unchanged):
    beside.do(lose_nodes(beside).connect(survivor))
    pins = read_pins(beside)
    replace_images(beside, build_bundle(build="fresh"))
    restore(beside)
    etcd = catalog.get_kubernetes_release("v1.37.2").get_image(catalog.ETCD)
    assert dict(read_pins(beside)[etcd].items() & pins[etcd].items()).keys() == unchanged


def test_rebuild_forgets_no_node_until_the_fleet_has_the_version(beside, fairlead):
    lose_nodes(beside)
    replace_images(beside, build_bundle("v1.37.3"))
    fairlead(*REBUILD).expect_error("bundle create --kubernetes v1.37.2", "bundle import")
    assert beside.store(lambda stored: (len(stored.claims.all()), stored.clusters.get("lab").phased)) == (2, None)
    replace_images(beside, build_bundle(build="fresh"))
    assert fairlead(*REBUILD).code == 0


def test_disconnected_workers_keep_the_pins_of_their_platform(beside):
    lose_nodes(beside)
    pins = read_pins(beside)
    replace_images(beside, build_bundle(build="fresh", platform="linux/arm64"))
    restore(beside)
    assert all(read_pins(beside)[name].get("linux/amd64") == ids["linux/amd64"] for name, ids in pins.items())


@pytest.mark.parametrize("is_preloaded", [True, False])
def test_new_server_needs_the_images_of_its_platform_from_any_source(beside, fairlead, is_preloaded):
    lab = lose_nodes(beside)
    replace_images(beside, [] if is_preloaded else build_bundle(platform="linux/arm64"))
    beside.do(lab.connect("new-1"))
    lab.agents["new-1"].images = None if is_preloaded else set()
    with nullcontext() if is_preloaded else pytest.raises(grpc.RpcError, match="fairlead/kubelet"):
        assert restore(beside, "new-1", validate_only=True).preview.token


def test_rebuild_uses_a_snapshot_from_a_wrong_clock_only_on_request(beside, fairlead):
    lose_everything(beside).server.ahead += 61
    record = beside.store(lambda stored: stored.snapshots.get(SNAPSHOT))
    snapshot = replace(record.snapshot, created_ms=int(time.time() + 86_400) * 1000)
    beside.store(lambda stored: stored.snapshots.put(replace(record, snapshot=snapshot)))
    assert fairlead(*REBUILD, "--dry-run").code == 1
    assert fairlead(*REBUILD, "--dry-run", "--snapshot", SNAPSHOT).code == 0
