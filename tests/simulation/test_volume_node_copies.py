"""Copies of volumes on other nodes, through the rounds of the real `VolumeManager`. The fleet has no S3 by default."""

from unittest.mock import AsyncMock

import grpc
import pytest
from grpc.aio import AioRpcError

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead.api.v1 import nodes_pb2, volumes_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.volumes_pb2_grpc import VolumeServiceStub
from fairlead_agent.volumes import backup_copies
from fairlead_controller.api.views.volume_status import load_volume_status
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.store.encryption import derive_backup_key
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.volumes.repositories.catalog import RECORD_NAME
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, run_scenario
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_testing.simulation.volumes.copies import CopyScenario
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, PODS, VOLUMES
from fairlead_testing.simulation.volumes.restic import FakeRestic
from fairlead_wire.errors import Refused

pytestmark = pytest.mark.slow
HOUR, DAY = 3600, 86_400


@pytest.fixture
def simulate(tmp_path):
    def run(test, servers=2, has_log=False):
        run_scenario(lambda: CopyScenario(tmp_path, servers, has_log), test, tmp_path)

    return run


async def assert_restores(user, copy, node="lab-2"):
    """Lose the volume's node, and check that the pod continues on a copy's rows."""
    assert not copy.error
    rows = user.read_rows(copy)
    await user.forget(node)
    user.fleet.may_go_back = True
    await user.fleet.advance_time(30.0)
    assert await user.restore_missing() == {}
    restore = await user.finish_volume()
    assert (restore.error, restore.holder, restore.backup.group) == ("", copy.holder, copy.backup.group)
    assert rows
    assert user.fleet.newest.startswith(rows)


async def request(user, method, **fields):
    message = getattr(volumes_pb2, f"{method}Request")(cluster=CLUSTER_NAME, **fields)
    return await user._call(VolumeServiceStub, method, message)


@pytest.mark.parametrize("has_log", [False, True])
def test_hourly_copies_expire_and_the_newest_replaces_a_lost_volume(simulate, has_log):
    async def test(user):
        first = await user.wait_for_copy()
        await user.skip_time(HOUR - 200)
        assert len(user.list_snapshots()) == len(user.fleet.paths)
        for _ in range(3):
            copy = await user.wait_for_copy(HOUR)
        assert (first.holder, copy.holder) == ("lab-1", "lab-1")
        assert len(user.list_snapshots()) == 3 * len(user.fleet.paths), "the first of the day, and the newest two"
        assert not await user.has_concern()
        await assert_restores(user, copy)
        await user.skip_time(8 * DAY)
        await user.skip_time(8 * DAY)
        assert user.list_snapshots("lab-1"), "the last server keeps its own copies"
        assert not await user.has_concern()

    simulate(test, has_log=has_log)


@pytest.mark.parametrize("has_copy", [False, True])
def test_move_to_the_holder_deletes_the_old_copy_only_after_a_new_one_is_verified(simulate, has_copy):
    async def test(user):
        if has_copy:
            await user.wait_for_copy()
        user.fleet.stores["lab-2"].free_bytes = 0
        await user.start_volume_move("lab-1")
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        await user.confirm_volume()
        await user.skip_time(HOUR)
        await user.skip_time(HOUR)
        assert user.list_snapshots("lab-1")
        assert await user.has_concern()

        user.fleet.stores["lab-2"].free_bytes = 1 << 40
        assert (await user.wait_for_copy(HOUR)).holder == "lab-2"
        await user.skip_time(0)
        assert user.list_snapshots("lab-1"), "the history stays for a week"
        await user.skip_time(7 * DAY)
        await user.skip_time(0)
        assert user.list_snapshots() == user.list_snapshots("lab-2") != []
        assert not await user.has_concern()

    simulate(test)


@pytest.mark.parametrize("event", ["leaves", "is lost", "is full"])
def test_copy_moves_to_another_node(simulate, event):
    async def test(user):
        user.fleet.stores["lab-1"].free_bytes //= 2
        first = await user.wait_for_copy()
        assert first.holder == "lab-3"
        if event == "leaves":
            await user._call(NodeServiceStub, "RemoveNode", nodes_pb2.RemoveNodeRequest(name="nodes/lab-3"))
        elif event == "is lost":
            user.power_off("lab-3")
            await user.skip_time(0)
            await user.skip_time(300)
            assert user.operations == (first,), "a copy waits for a reboot"
        else:
            user.fleet.stores["lab-3"].free_bytes = 0
        copy = await user.wait_for_copy({"leaves": 0, "is lost": 900, "is full": HOUR}[event])
        assert copy.holder == "lab-1"
        assert not await user.has_concern()
        if event == "is lost":
            user.boot("lab-3")
        await user.skip_time(0)
        assert event == "leaves" or bool(user.list_snapshots("lab-3")) == (event == "is lost")
        await assert_restores(user, copy)

    simulate(test, servers=3)


def test_unchanged_volumes_are_renewed_without_restic(simulate, monkeypatch):
    async def test(user):
        await user.finish_volume()
        with monkeypatch.context() as patch:
            patch.setattr(user.fleet, "_run_pod", lambda _: None)  # The pod writes nothing.
            patch.setattr(backup_copies, "SETTLE_SECONDS", -1)
            first = await user.wait_for_copy()
            patch.setattr(FakeRestic, "run", AsyncMock(return_value=VolumeResult()))
            renewed = await user.wait_for_copy(3 * HOUR)
        assert (renewed.backup.group, len(user.list_snapshots())) == (first.backup.group, 2)
        assert not await user.has_concern()
        await assert_restores(user, renewed)

    simulate(test, has_log=True)


def test_api_restores_moves_and_deletes_without_s3(simulate):
    async def test(user):
        copy = await user.wait_for_copy()
        listing = await request(user, "ListVolumes")
        assert listing.warnings == []
        assert ([item.node for item in listing.volumes[0].copies], listing.volumes[0].backups) == (["lab-1"], [])
        with pytest.raises(AioRpcError):
            await request(user, "BackUpVolumes", claims=[CLAIM])
        user.fleet.may_go_back = True
        await request(user, "RestoreVolume", claim=CLAIM)
        assert (await user.finish_volume()).backup.id == copy.backup.id
        await user.request_volume("undo")
        await user.settle_volume()
        await request(user, "MoveVolume", claim=CLAIM, target_node="lab-3")
        await user.settle_volume()
        assert user.fleet.writer.node.name == "lab-3"
        assert not (await user.wait_for_copy(HOUR)).error

        user.fleet.kubernetes.objects[CLAIMS].clear()
        user.fleet.kubernetes.objects[VOLUMES].clear()
        assert (await request(user, "DeleteVolumeBackups", claim=CLAIM)).deleted
        assert not user.list_snapshots()

    simulate(test, servers=3)


def test_only_holder_is_full_and_keeps_its_copy(simulate):
    async def test(user):
        copy = await user.wait_for_copy()
        user.fleet.stores["lab-1"].free_bytes = 0
        for _ in range(3):
            assert (await user.wait_for_copy(HOUR)).error
        assert await user.has_concern()
        await assert_restores(user, copy)

    simulate(test)


@pytest.mark.parametrize("damage", ["record", "snapshot", "key"])
def test_unreadable_copy_is_replaced(simulate, damage):
    async def test(user):
        await user.wait_for_copy()
        [snapshot] = user.list_snapshots()
        if damage == "record":
            (snapshot.parents[1] / RECORD_NAME).write_bytes(b"damaged")
        elif damage == "snapshot":
            snapshot.unlink()
        else:
            user.fleet.controller.copy_key = derive_backup_key(b"k" * 32, bytes(16))
            user.fleet.controller.kill()
            user.fleet.controller.start()
        copy = await user.wait_for_copy(HOUR)
        assert not await user.has_concern()
        assert len((await user.open_planner()).inventory.list_backups(CLAIM)) == 1
        await assert_restores(user, copy)

    simulate(test)


@pytest.mark.parametrize("event", ["takeover", "etcd restore", "key rotation"])
def test_copies_survive_and_continue(simulate, event):
    async def test(user):
        await user.save_snapshot()
        await user.save_backup()
        first = await user.wait_for_copy()
        await {
            "takeover": user.restore_controller,
            "etcd restore": user.restore_newest,
            "key rotation": user.start_rotation,
        }[event]()
        await user.settle()
        assert first.backup.id in [item.id for _, item in (await user.open_planner()).inventory.list_backups(CLAIM)]
        copy = await user.wait_for_copy(HOUR)
        assert copy.repository == first.repository
        assert not await user.has_concern()
        await assert_restores(user, copy)

    simulate(test)


def test_copy_is_restored_during_an_outage_of_s3_only_on_request(simulate):
    async def test(user):
        await user.wait_for_copy()
        user.fleet.controller.bucket = user.bucket
        user.bucket.s3.list_directories = AsyncMock(side_effect=Refused("No response."))
        await user.forget("lab-2")
        user.fleet.may_go_back = True
        await user.fleet.advance_time(30.0)
        for fields in ({"ignore_unreachable": True}, {"ignore_s3": True, "empty_claims": [CLAIM]}):
            with pytest.raises(grpc.RpcError, match="FAILED_PRECONDITION"):
                await request(user, "RestoreMissingVolumes", **fields)
        assert (await request(user, "RestoreMissingVolumes", ignore_s3=True)).change.warnings
        restore = await user.finish_volume()
        assert (restore.error, restore.holder) == ("", "lab-1")

    simulate(test)


def test_repeated_request_follows_the_restore_that_its_preview_has_started(simulate):
    async def test(user):
        await user.wait_for_copy()
        await user.forget("lab-2")
        user.fleet.may_go_back = True
        await user.fleet.advance_time(30.0)
        token = (await request(user, "RestoreMissingVolumes", validate_only=True)).change.token
        first, second = [(await request(user, "RestoreMissingVolumes", preview_token=token)).change for _ in range(2)]
        assert [item.id for item in second.operations] == [item.id for item in first.operations] != []
        assert not (await user.finish_volume()).error

    simulate(test)


def test_restore_replaces_the_pod_of_a_forgotten_node_without_the_garbage_collector(simulate, monkeypatch):
    async def test(user):
        await user.wait_for_copy()
        run_pod = user.fleet._run_pod
        [stranded] = user.fleet.kubernetes.objects[PODS].values()
        monkeypatch.setattr(user.fleet, "_run_pod", lambda pod: pod is stranded or run_pod(pod))
        await user.forget("lab-2")
        user.fleet.may_go_back = True
        await user.fleet.advance_time(30.0)
        change = (await request(user, "RestoreMissingVolumes")).change
        assert (stranded["spec"]["nodeName"], change.operations[0].restarted_pods) == ("lab-2", ["default/app"])
        assert not (await user.finish_volume()).error
        assert stranded not in user.fleet.kubernetes.objects[PODS].values()

    simulate(test)


def test_departure_of_a_holder_names_only_the_copies_of_lost_volumes(simulate):
    async def list_warned(user):
        preview = nodes_pb2.RemoveNodeRequest(name="nodes/lab-3", validate_only=True)
        warnings = (await user._call(NodeServiceStub, "RemoveNode", preview)).impact.warnings
        return [item for item in warnings if CLAIM in item]

    async def test(user):
        user.fleet.stores["lab-1"].free_bytes //= 2
        assert (await user.wait_for_copy()).holder == "lab-3"
        assert await list_warned(user) == []
        await user.forget("lab-2")
        await user.skip_time(0)
        assert await list_warned(user)

    simulate(test, servers=3)


@pytest.mark.parametrize("is_api_down", [False, True])
def test_controller_without_a_listing_still_warns_about_the_last_copy(simulate, monkeypatch, is_api_down):
    async def test(user):
        user.fleet.stores["lab-1"].free_bytes //= 2
        assert (await user.wait_for_copy()).holder == "lab-3"
        await user.forget("lab-2")
        monkeypatch.setattr(VolumeManager, "start", lambda _: None)  # no round has run yet
        user.fleet.controller.kill()
        user.fleet.controller.start()
        await user.fleet.advance_time(60.0)
        if is_api_down:
            monkeypatch.setattr(ClusterAccess, "list_claims", AsyncMock(side_effect=Refused("The API is down.")))
        preview = nodes_pb2.RemoveNodeRequest(name="nodes/lab-3", validate_only=True)
        impact = (await user._call(NodeServiceStub, "RemoveNode", preview)).impact
        assert (len(impact.unknown), any(CLAIM in item for item in impact.warnings)) == (is_api_down, not is_api_down)

    simulate(test, servers=3)


def test_copies_neither_postpone_nor_hide_s3_backups_and_a_restore_uses_the_newest(simulate):
    async def read_problem(user):
        status = await load_volume_status(user.fleet.controller.subsystems.deps, user.fleet.read_cluster())
        return status.volumes[0].problem

    async def test(user):
        await user.wait_for_copy()
        user.fleet.controller.bucket = user.bucket
        await user.apply(change_spec(user.read_spec(), backups={"volumes": {"interval": "24h"}}))
        await user.skip_time(0)
        [backup] = [item for item in user.operations if not item.holder]
        assert (await (await user.open_planner()).plan_restore(CLAIM))[0].backup.id == backup.backup.id
        assert not await read_problem(user)

        user.bucket.s3.write = AsyncMock(side_effect=Refused("Denied."))
        await user.wait_for_copy(3 * DAY)
        await user.skip_time(0)
        copy = await user.wait_for_copy(2 * HOUR)
        assert await read_problem(user)
        assert not await user.has_concern()
        await assert_restores(user, copy)

    simulate(test)


@pytest.mark.parametrize("cause", ["spec", "annotation", "deletion"])
def test_unused_copies_are_deleted_after_a_week(simulate, cause):
    async def test(user):
        await user.wait_for_copy()
        objects = user.fleet.kubernetes.objects
        if cause == "spec":
            await user.apply(change_spec(user.read_spec(), backups={"volumeCopies": False}))
        elif cause == "annotation":
            objects[CLAIMS]["data"]["metadata"]["annotations"] = {"fairlead.dev/copy": "false"}
        else:
            objects[CLAIMS].clear()
            objects[VOLUMES].clear()
        await user.open_planner()
        await user.skip_time(0)
        await user.skip_time(7 * DAY - 300)
        assert len(user.list_snapshots()) == 1
        assert not await user.has_concern()
        if cause == "annotation":  # A manual copy gets a week of its own.
            await request(user, "BackUpVolumes", claims=[CLAIM], copy=True)
            assert not (await user.finish_volume()).error
            await user.skip_time(0)
            await user.skip_time(7 * DAY - 300)
            assert user.list_snapshots()
        await user.skip_time(300)
        assert not user.list_snapshots()

    simulate(test)


@pytest.mark.parametrize("state", ["copied", "no space", "volume offline", "volume lost", "single server"])
def test_idle_rounds_do_not_list_the_claims(simulate, monkeypatch, state):
    async def count(access, list_claims=ClusterAccess.list_claims):
        listings.append(access)
        return await list_claims(access)

    async def test(user):
        if state == "no space":
            user.fleet.stores["lab-1"].free_bytes = 0
        elif state == "single server":
            await user.start_volume_move("lab-1")
            await user.settle_volume()
        else:
            await user.wait_for_copy()
        if state == "volume offline":
            user.power_off("lab-2")
        elif state in ("volume lost", "single server"):
            await user.forget("lab-2")
        await user.open_planner()
        await user.skip_time(0)
        await user.skip_time(2 * HOUR)
        monkeypatch.setattr(ClusterAccess, "list_claims", count)
        await user.fleet.advance_time(150.0)
        assert len(listings) <= 2
        if not state.startswith("volume"):
            assert await user.has_concern() == (state == "no space")

    listings = []
    simulate(test, servers=3 if state == "volume lost" else 2)
