"""The copies and restores of a project's volumes, through the API and the real `VolumeManager`."""

import pytest

from fairlead.api.v1 import volumes_pb2
from fairlead.api.v1.volumes_pb2_grpc import VolumeServiceStub
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, run_scenario
from fairlead_testing.simulation.volumes.copies import CopyScenario
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, LOG_CLAIM
from fairlead_wire.protocol.projects import (
    LOST_NODE_ANNOTATION,
    MANAGER,
    MANAGER_LABEL,
    MARK_ANNOTATION,
    is_restored_by_user,
)

pytestmark = pytest.mark.slow

HOUR, DAY = 3600, 86_400


@pytest.fixture
def simulate(tmp_path):
    def run(test, servers=2):
        async def mark_and_test(user):
            set_mark(user, "1;migrate-a")
            await test(user)

        run_scenario(lambda: CopyScenario(tmp_path, servers, True), mark_and_test, tmp_path)

    return run


def set_mark(user, mark):
    for claim in user.fleet.kubernetes.objects[CLAIMS].values():
        claim["metadata"] |= {"labels": {MANAGER_LABEL: MANAGER}, "annotations": {MARK_ANNOTATION: mark}}


def read_annotations(user):
    return user.fleet.kubernetes.objects[CLAIMS]["data"]["metadata"]["annotations"]


async def request(user, method, **fields):
    message = getattr(volumes_pb2, f"{method}Request")(cluster=CLUSTER_NAME, **fields)
    return await user._call(VolumeServiceStub, method, message)


async def start_release_copy(user):
    """Return when the data is captured."""
    response = await request(user, "BackUpVolumes", project="default", copy=True, purpose="before-release", release=2)
    ids = [item.id for item in response.change.operations]
    attempts = user.manager.attempts
    await user.wait_until(
        lambda: all(key in attempts and attempts[key].is_captured for key in ids), "the freeze", 0.005
    )
    return ids


def test_claims_name_the_lost_node_whose_volumes_were_restored(simulate):
    async def test(user):
        lost = (await user.wait_for_copy()).node
        user.fleet.may_go_back = True
        await user.forget(lost)
        assert not await user.restore_missing()
        await user.finish_volume()
        assert read_annotations(user)[LOST_NODE_ANNOTATION] == lost

    simulate(test, servers=3)


def test_single_server_returns_to_a_copy_from_three_days_ago_with_its_mark(simulate):
    async def test(user):
        await user.start_volume_move("lab-1")
        await user.settle_volume()
        await user.forget("lab-2")
        old = await user.wait_for_copy(DAY)
        rows = user.read_rows(old)
        set_mark(user, "2;migrate-b")
        for seconds in (DAY, DAY, DAY, HOUR, HOUR):
            assert (await user.wait_for_copy(seconds)).holder == "lab-1"
        assert not await user.has_concern()
        listing = (await request(user, "ListVolumes")).volumes
        ids = {item.claim: copy.id for item in listing for copy in item.copies if copy.instant == old.backup.group}
        assert ids.keys() == {CLAIM, LOG_CLAIM}
        user.fleet.may_go_back = True
        newest = user.fleet.newest
        await request(user, "RestoreVolume", backup_ids=ids)
        await user.finish_volume()
        assert (user.fleet.newest.startswith(rows), user.fleet.newest.startswith(newest)) == (True, False)
        assert read_annotations(user)[MARK_ANNOTATION] == "1;migrate-a"
        assert is_restored_by_user(read_annotations(user))
        await user.request_volume("undo")
        await user.finish_volume()
        assert (user.fleet.newest.startswith(newest), read_annotations(user)[MARK_ANNOTATION]) == (True, "2;migrate-b")
        await user.skip_time(7 * DAY - HOUR)
        assert any(item.phase is VolumePhase.AWAIT_CONFIRMATION for item in user.operations)
        user.fleet.unconfirmed.clear()
        await user.skip_time(2 * HOUR)
        assert len(user.fleet.list_files()) == 1

    simulate(test)


def test_release_continues_before_the_upload_and_its_changes_do_not_reach_the_copy(simulate):
    async def test(user):
        await user.wait_for_copy()
        ids = await start_release_copy(user)
        assert len(user.list_snapshots()) == 2
        captured = user.fleet.newest
        set_mark(user, "2;migrate-a")
        await user.finish_volume()
        for copy in (item for item in user.operations if item.id in ids):
            assert (copy.error, copy.backup.mark, copy.backup.release) == ("", "1;migrate-a", 2)
            assert captured.startswith(user.read_rows(copy))

    simulate(test)


def test_copy_that_restarts_after_its_release_has_continued_fails(simulate):
    async def test(user):
        await user.wait_for_copy()
        ids = await start_release_copy(user)
        set_mark(user, "2;migrate-a")
        user.fleet.controller.kill()
        user.fleet.controller.start()
        await user.finish_volume()
        assert [item.phase for item in user.operations if item.id in ids] == [VolumePhase.FAILED] * 2
        listing = (await request(user, "ListVolumes")).volumes
        assert not any(copy.release for item in listing for copy in item.copies)

    simulate(test)
