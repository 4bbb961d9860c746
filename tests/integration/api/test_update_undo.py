"""The automatic undo of a failed update, for a caller of the API who does not wait."""

from __future__ import annotations

import asyncio
import errno
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.api.v1 import clusters_pb2, fleet_pb2, operations_pb2, rollbacks_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.api.actions.used_images import ImageSearch, UnknownImageUse
from fairlead_controller.images.durable_files import translate_disk_errors
from fairlead_controller.plan import catalog
from fairlead_controller.plan.impact.data_loss import DataDeletion
from fairlead_controller.process.change_backups import read_fingerprint
from fairlead_controller.updates import undo as failed_update
from fairlead_controller.updates.decisions import update_undo
from fairlead_testing.controller.api_server import open_user_channel, run_api_server
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, SUCCEEDED, SUPERSEDED, AdminClient
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.restorable_fleet import RestorableFleet
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import format_image, get_pinned_versions, get_series
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

LAB = "clusters/lab"
FAILED = operations_pb2.OPERATION_STATE_FAILED
PATCH, LATER_PATCH = (f"{get_series(get_pinned_versions()['coredns'])}.{number}" for number in (90, 91))
TAG = normalize_reference(format_image("coredns", {"coredns": PATCH}))
RELEASE = catalog.get_kubernetes_release("v1.37.2")


class Lab(RestorableFleet):
    """A cluster of one node. A component fails if its image contains `broken`, or stays pending with `is_slow`."""

    broken = PATCH
    is_slow = False

    def report_components(self, assignment):
        failing = {task.component for task in assignment.tasks if self.broken and self.broken in task.image}
        state = TaskState.PENDING if self.is_slow else TaskState.FAILED
        for item in report_all_healthy(assignment):
            yield replace(item, state=state, message="exited") if item.name in failing else item

    @property
    def client(self):
        return AdminClient(self._channel)

    def read_cluster(self):
        return self.server.store.now(lambda stored: stored.clusters.get("lab"))

    async def update(self, channel=None, version=PATCH, **fields):
        self.server.fake_images.add_images(build_fleet_image(format_image("coredns", {"coredns": version})))
        update = clusters_pb2.VersionUpdate(cluster=LAB, versions={"coredns": version}, **fields)
        request = clusters_pb2.ApplyClusterRequest(update=update)
        return (await ClusterServiceStub(channel or self._channel).ApplyCluster(request)).operation

    async def wait_for_undo(self, update):
        """Return the failed update and its undo, once both have ended."""
        failed = await self.client.wait_for_operation(update)
        assert (failed.state, failed.undo.refusal) == (FAILED, "")
        return failed, await self.client.wait_for_operation(operations_pb2.Operation(name=failed.undo.operation))

    async def undo(self, **fields):
        return await RollbackServiceStub(self._channel).UndoRollout(
            rollbacks_pb2.UndoRolloutRequest(cluster=LAB, **fields)
        )

    async def report_again(self):
        await self.stop()
        await self.start("lab-1")

    async def find_warning(self):
        response = await self.client.fleet.ListConcerns(fleet_pb2.ListConcernsRequest())
        return next((item for item in response.concerns if item.code == "update-failed"), None)


@pytest.fixture
async def server():
    images = FakeFleetImages()
    images.open("192.0.2.1:7072")
    images.add_images(*map(build_fleet_image, RELEASE.images.values()))
    async with run_api_server(FleetServer(fake_images=images)) as controller:
        yield controller


@pytest.fixture
async def lab(server, admin):
    async with AsyncExitStack() as stack:
        fleet = Lab(server, admin, stack)
        fleet.report = fleet.report_components
        await fleet.join("lab-1", capabilities=(Capability.WORKLOAD_IMAGES,))
        await fleet.apply("")
        yield fleet
        await fleet.stop()


async def test_failed_update_is_undone_and_reported(lab):
    before = lab.read_cluster()
    await lab.update()
    event = await asyncio.wait_for(lab.server.event("rollout-undone"), 20)
    await lab.settle()
    assert (lab.read_cluster().revision, lab.read_cluster().image_pins) == (3, before.image_pins)
    assert TAG not in lab.server.fake_images.all()
    assert (event.principal, "coredns" in event.message) == (failed_update.PRINCIPAL.name, True)
    assert "coredns" in (await lab.find_warning()).cause

    await lab.client.wait_for_operation(await lab.update(version=LATER_PATCH))
    assert await lab.find_warning() is None


@pytest.mark.parametrize("revision", [0, 1], ids=["default", "like-the-cli-of-0.5.0"])
async def test_undo_by_the_client_follows_the_automatic_undo(lab, revision):
    failed = await lab.client.wait_for_operation(await lab.update())
    for _ in ("during the undo", "after the undo"):
        operation = (await lab.undo(revision=revision)).operation
        assert operation.name == failed.undo.operation
        assert (await lab.client.wait_for_operation(operation)).state == SUCCEEDED
    preview = (await lab.undo(revision=revision, validate_only=True)).preview
    assert (preview.target_revision, list(preview.changes), lab.read_cluster().revision) == (1, [], 3)


async def test_failed_undo_is_reported_and_can_be_repeated(lab):
    lab.broken = "coredns"
    _, undo = await lab.wait_for_undo(await lab.update())
    assert (undo.state, undo.HasField("undo"), lab.read_cluster().revision) == (FAILED, False, 3)
    assert "rollout undo lab --to 1" in (await lab.find_warning()).cure

    lab.broken = PATCH
    assert (await lab.client.wait_for_operation((await lab.undo()).operation)).state == SUCCEEDED
    assert (lab.read_cluster().revision, "rollout undo" in (await lab.find_warning()).cure) == (3, False)


async def test_undo_that_would_delete_data_is_left_to_a_user(lab, monkeypatch):
    monkeypatch.setattr(update_undo, "list_data_deletions", lambda _: [DataDeletion("pvc/data", "")])
    failed = await lab.client.wait_for_operation(await lab.update())
    assert (failed.state, failed.undo.operation, lab.read_cluster().revision) == (FAILED, "", 2)
    assert "pvc/data" in (await lab.find_warning()).cause
    assert (len(lab.server.events("undo-refused")), TAG in lab.server.fake_images.all()) == (1, True)


async def test_disk_error_in_the_registry_does_not_block_the_undo(lab, monkeypatch):
    async def fail(_):
        with translate_disk_errors(Path("images")):
            raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(lab.server.fake_images, "delete", fail)
    _, undo = await lab.wait_for_undo(await lab.update())
    assert (undo.state, TAG in lab.server.fake_images.all()) == (SUCCEEDED, True)
    [event] = lab.server.events("image-not-removed")
    assert TAG in event.message


async def test_tag_that_a_workload_uses_is_kept(lab):
    pod = {"metadata": {"namespace": "shop", "name": "dns"}, "spec": {"containers": [{"image": TAG}]}}
    lab.agents["lab-1"].objects["pods"] = [pod]

    _, undo = await lab.wait_for_undo(await lab.update())

    assert (undo.state, TAG in lab.server.fake_images.all()) == (SUCCEEDED, True)
    assert len(lab.server.events("image-not-removed")) == 1


async def test_tag_is_kept_if_a_workload_uses_an_earlier_build(lab):
    earlier = build_fleet_image(TAG, build="earlier")
    lab.server.fake_images.add_images(earlier)
    container = {"image": f"{TAG.rpartition(':')[0]}@{earlier.digest}"}
    lab.agents["lab-1"].objects["pods"] = [{"metadata": {"namespace": "shop"}, "spec": {"containers": [container]}}]

    await lab.wait_for_undo(await lab.update())

    assert TAG in lab.server.fake_images.all()


@pytest.mark.parametrize(("cluster", "is_kept"), [("other", True), ("lab", False)])
async def test_only_the_updated_cluster_may_fail_the_search_for_the_tag(lab, monkeypatch, cluster, is_kept):
    async def search_images(*_):
        return ImageSearch(failures={cluster: UnknownImageUse("", "the search timed out", "")})

    monkeypatch.setattr(failed_update, "search_images", search_images)

    _, undo = await lab.wait_for_undo(await lab.update())

    assert (undo.state, TAG in lab.server.fake_images.all()) == (SUCCEEDED, is_kept)


async def test_apply_during_the_planning_of_the_undo_is_not_reverted(lab, monkeypatch):
    attempted = asyncio.Event()

    async def apply_first(*_, **__):
        await lab.client.apply(CHANGED_SPEC)

    async def undo_and_signal(*arguments):
        await failed_update.undo_failed_update(lab.server.deps, *arguments)
        attempted.set()

    monkeypatch.setattr(failed_update, "review_helm_releases", apply_first)
    lab.server.reconciler.on_update_failed(undo_and_signal)
    update = await lab.update()
    await asyncio.wait_for(attempted.wait(), 20)
    assert (await lab.client.wait_for_operation(update)).state == SUPERSEDED
    assert (lab.read_cluster().revision, lab.server.events("rollout-undone")) == (3, [])


async def test_pause_holds_the_undo(lab):
    lab.is_slow = True
    update = await lab.update()
    await lab.settle()
    await lab.client.clusters.PauseRollout(clusters_pb2.PauseRolloutRequest(name=LAB))
    lab.is_slow = False
    await lab.report_again()
    await lab.client.wait_for_operation(update)
    await lab.settle()
    assert PATCH in lab.agents["lab-1"].assigned.find_task("coredns").image
    await lab.client.clusters.ResumeRollout(clusters_pb2.ResumeRolloutRequest(name=LAB))
    assert (await lab.wait_for_undo(update))[1].state == SUCCEEDED


async def test_update_that_supersedes_an_update_returns_to_the_revision_before_both(lab):
    lab.is_slow = True
    await lab.update()
    assert (await lab.update(version=LATER_PATCH)).undo.revision == 1


async def test_admin_of_one_cluster_deletes_no_tag_of_the_fleet(lab):
    async with open_user_channel(lab.server, name="ben", clusters=("lab",)) as channel:
        await lab.wait_for_undo(await lab.update(channel, rebuilt_images=["coredns"]))
    assert TAG in lab.server.fake_images.all()


async def test_restored_update_is_not_undone_for_the_failure_of_another_component(lab):
    lab.broken = ""
    await lab.stop()
    update = await lab.update()
    backup = lab.server.store.clone()
    await lab.start("lab-1")
    assert (await lab.client.wait_for_operation(update)).state == SUCCEEDED
    assert backup.now(read_fingerprint) != lab.server.store.now(read_fingerprint)

    lab.broken = "kube-proxy"
    await lab.restore(backup, "lab-1")
    await lab.confirm()
    failed = await lab.client.wait_for_operation(update)
    assert (failed.state, bool(failed.undo.refusal), lab.read_cluster().revision) == (FAILED, True, 2)
