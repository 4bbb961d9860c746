"""The final copies of deleted volumes, with the real teardown script and the rounds of the real `VolumeManager`."""

from unittest.mock import AsyncMock, Mock

import grpc
import pytest

from fairlead.api.v1 import volumes_pb2
from fairlead.api.v1.volumes_pb2_grpc import VolumeServiceStub
from fairlead_agent.volumes import space
from fairlead_controller.volumes import manager
from fairlead_controller.volumes.execution.final_copies import FinalCopier
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, run_scenario
from fairlead_testing.simulation.volumes.copies import CopyScenario
from fairlead_testing.simulation.volumes.fleet import ROOT
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, LOG_CLAIM, VOLUME_NAME, VOLUMES
from fairlead_testing.simulation.volumes.restic import DATA_FILE
from fairlead_testing.teardown import tear_down
from fairlead_wire.errors import Refused

pytestmark = pytest.mark.slow
DAY = 86_400


@pytest.fixture
def simulate(tmp_path, monkeypatch):
    monkeypatch.setattr(space, "compute_usable_bytes", lambda *_: 1 << 40)

    def run(test, has_log=False):
        run_scenario(lambda: CopyScenario(tmp_path, 2, has_log), test, tmp_path)

    return run


async def delete_volumes(user, pause_seconds=0.0):
    """Delete the pod and its claims as Kubernetes does, and return the pod's last rows."""
    await user.finish_volume()
    fleet = user.fleet
    fleet._stop_writer()
    for objects in fleet.kubernetes.objects.values():
        objects.clear()
    fleet.check_data = lambda: None  # The deletion is confirmed.
    for path in fleet.paths:
        tear_down(user.get_node("lab-2").resolve(path), fleet.controller.subsystems.deps.clock.now())
        await fleet.advance_time(pause_seconds)
    return fleet.newest


def list_directories(user):
    return list(user.get_node("lab-2").resolve(ROOT).rglob(DATA_FILE))


async def wait_until_discarded(user):
    await user.wait_until(lambda: not list_directories(user), "the discard", 1.0)


def fill_holders(user, free_bytes=0):
    for store in user.fleet.stores.values():
        store.free_bytes = free_bytes


async def restore(user, **fields):
    request = volumes_pb2.RestoreVolumeRequest(cluster=CLUSTER_NAME, claim=CLAIM, **fields)
    return (await user._call(VolumeServiceStub, "RestoreVolume", request)).change


async def assert_restores(user, rows):
    change = await restore(user)
    await user.wait_for_volume_operations()
    restores = [item for item in user.operations if item.id in [started.id for started in change.operations]]
    for item in restores:
        assert (user.get_node(item.node).resolve(item.target.path) / DATA_FILE).read_bytes() == rows
    assert restores
    return change


def test_last_writes_of_a_pod_are_restored_together_days_later(simulate):
    async def test(user):
        hourly = await user.wait_for_copy()
        rows = await delete_volumes(user, pause_seconds=45.0)  # A round sees only the first directory.
        assert rows != user.read_rows(hourly)
        await wait_until_discarded(user)
        await user.skip_time(6 * DAY)
        assert all(item.is_finished for item in user.operations)
        change = await assert_restores(user, rows)
        assert [item.claim for item in change.operations] == [CLAIM, LOG_CLAIM]

    simulate(test, has_log=True)


def test_restore_is_refused_until_the_final_copy_exists_which_a_restart_does_not_lose(simulate):
    async def test(user):
        hourly = await user.wait_for_copy()
        fill_holders(user)
        rows = await delete_volumes(user)
        user.fleet.controller.kill()
        user.fleet.controller.start()
        await user.skip_time(3 * DAY)
        with pytest.raises(grpc.RpcError, match="FAILED_PRECONDITION"):
            await restore(user, validate_only=True)
        assert (await restore(user, validate_only=True, backup_id=hourly.backup.id)).operations
        fill_holders(user, 1 << 40)
        await user.skip_time(600)
        await wait_until_discarded(user)
        await assert_restores(user, rows)

    simulate(test)


def test_restore_is_refused_before_the_teardown_unless_the_node_is_down(simulate):
    async def test(user):
        await user.wait_for_copy()
        objects = user.fleet.kubernetes.objects
        objects[CLAIMS].clear()
        objects[VOLUMES][VOLUME_NAME]["status"] = {"phase": "Released"}
        with pytest.raises(grpc.RpcError, match="FAILED_PRECONDITION"):
            await restore(user, validate_only=True)
        user.power_off("lab-2")
        await user.fleet.advance_time(60.0)
        assert (await restore(user, validate_only=True)).operations

    simulate(test)


def test_volume_without_an_earlier_copy_is_restored(simulate):
    async def test(user):
        fill_holders(user)
        await user.open_planner()
        rows = await delete_volumes(user)
        user.fleet.stores["lab-2"].free_bytes = 1 << 40  # Only its own node has space.
        await user.skip_time(600)
        await wait_until_discarded(user)
        await assert_restores(user, rows)

    simulate(test)


def test_volume_that_opted_out_is_discarded_without_a_copy(simulate):
    async def test(user):
        user.fleet.kubernetes.objects[CLAIMS]["data"]["metadata"]["annotations"] = {"fairlead.dev/copy": "false"}
        await user.open_planner()
        await delete_volumes(user)
        await wait_until_discarded(user)
        assert not user.list_snapshots()

    simulate(test)


@pytest.mark.parametrize("limit", ["week", "disk"])
def test_directory_without_a_verified_copy_stays_until_a_limit(simulate, monkeypatch, limit):
    async def test(user):
        await user.wait_for_copy()
        monkeypatch.setattr(ResticRepository, "verify", AsyncMock(side_effect=Refused("Damaged.")))
        await delete_volumes(user)
        await user.skip_time(0)
        await user.skip_time(7 * DAY - 1000)
        assert list_directories(user)
        if limit == "disk":
            monkeypatch.setattr(space, "compute_usable_bytes", lambda *_: -1)
        await user.skip_time(1000 if limit == "week" else 400)
        assert not list_directories(user)

    simulate(test)


def list_event_kinds(user):
    store = user.fleet.controller.subsystems.deps.store
    return store.read(lambda stored: [item.kind for item in stored.events.list_after(0, limit=1000)])


def test_short_holder_deletes_the_final_copy(simulate):
    async def test(user):
        await user.wait_for_copy()
        await delete_volumes(user)
        await wait_until_discarded(user)
        await user.skip_time(600)
        assert user.list_snapshots()
        fill_holders(user)
        await user.skip_time(600)
        await user.open_planner()  # Without a storage add-on, nothing else lists the cluster again.
        await user.skip_time(0)
        assert not user.list_snapshots()
        assert "volume-copies-deleted" in await list_event_kinds(user)

    simulate(test)


def test_discarding_an_unknown_directory_records_an_event(simulate, monkeypatch):
    async def test(user):
        fill_holders(user)
        await user.open_planner()
        user.fleet.controller.kill()  # Only its memory has the claim.
        await delete_volumes(user)
        monkeypatch.setattr(space, "compute_usable_bytes", lambda *_: -1)
        user.fleet.controller.start()
        await user.skip_time(600)
        await wait_until_discarded(user)
        assert "volume-final-copy-abandoned" in await list_event_kinds(user)

    simulate(test)


def test_failed_round_is_logged(simulate, monkeypatch):
    async def test(user):
        monkeypatch.setattr(FinalCopier, "run_round", AsyncMock(side_effect=Refused("Restoring.")))
        monkeypatch.setattr(manager, "_log", log := Mock())
        await user.skip_time(60)
        assert any(call.kwargs.get("error") == "Restoring." for call in log.warning.call_args_list)

    simulate(test)


def test_etcd_restore_brings_the_claim_back_to_its_renamed_directory(simulate):
    async def test(user):
        await user.wait_for_copy()
        await user.save_snapshot()
        fill_holders(user)
        await user.skip_time(600)
        rows = await delete_volumes(user)
        await user.restore_newest()
        await user.wait_until(lambda: user.fleet.kubernetes.objects[CLAIMS], "the claim", 1.0)
        fill_holders(user, 1 << 40)
        await user.skip_time(8 * DAY)
        await user.settle()
        assert user.fleet.newest.startswith(rows)

    simulate(test)
