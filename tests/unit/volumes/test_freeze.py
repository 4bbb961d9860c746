"""A backup counts as consistent only if no pod could write during its final pass."""

from unittest.mock import Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.model.backups.volumes import Volume
from fairlead_controller.volumes.capture.consistency import Freeze, FreezeLimit, run_commands
from fairlead_controller.volumes.cluster.objects import VolumeUser
from fairlead_wire.errors import Refused, Unreachable

VOLUME = Volume("shop/data", "pvc-1", "lab-1", "/srv/pvc-1")
WRITER = VolumeUser("db-0", "first", "lab-1")
NEW_WRITER = VolumeUser("db-1", "second", "lab-1")


class FakeCluster:
    """Replaces `ClusterAccess`. Every pod uses the volume."""

    def __init__(self, *pods):
        self.deps = Mock(clock=Mock(now=lambda: 0.0))
        self.pods = list(pods)
        self.frozen = set()
        self.thaw_error = None
        self.hook_code = 0

    async def list_users(self, volume):
        return self.pods

    async def run_step(self, node, volume, seconds=0, freeze=None, thaw=False, run_hook=None):
        if freeze:
            self.frozen.update(freeze.uids)
        if thaw:
            self.frozen.clear()
            if self.thaw_error:
                raise self.thaw_error
        return VolumeResult(code=self.hook_code if run_hook else 0)


def build_freeze(cluster, exempt=()):
    return Freeze(cluster, [VOLUME], exempt, FreezeLimit(30))


async def test_only_writers_without_a_command_are_frozen():
    reader = VolumeUser("report", "reader", "lab-1", can_write=False)
    cluster = FakeCluster(WRITER, NEW_WRITER, reader)
    freeze = build_freeze(cluster, exempt={NEW_WRITER.uid})
    await freeze.start()
    assert cluster.frozen == {WRITER.uid}
    await freeze.finish()
    assert cluster.frozen == set()
    assert freeze.is_complete


@pytest.mark.parametrize("pods", [[], [WRITER]], ids=["idle", "frozen"])
async def test_writer_that_starts_during_the_freeze_fails_the_pass(pods):
    cluster = FakeCluster(*pods)
    freeze = build_freeze(cluster)
    await freeze.start()
    cluster.pods.append(NEW_WRITER)
    await freeze.start()  # restic can list the index twice
    with pytest.raises(Unreachable):
        await freeze.finish()
    assert not freeze.is_complete
    assert cluster.frozen == set()


async def test_freeze_that_the_agent_ended_early_never_completes():
    cluster = FakeCluster(WRITER)
    freeze = build_freeze(cluster)
    await freeze.start()
    cluster.thaw_error = Refused("The freeze has expired.")
    with pytest.raises(Refused):
        await freeze.finish()
    cluster.thaw_error = None
    with pytest.raises(Unreachable):
        await freeze.finish()  # restic repeats the upload of its snapshot
    assert not freeze.is_complete


async def test_late_request_of_a_canceled_backup_freezes_no_pod():
    cluster = FakeCluster(WRITER)
    freeze = build_freeze(cluster)
    async with freeze:
        pass
    with pytest.raises(Refused):
        await freeze.start()
    assert cluster.frozen == set()


async def test_pod_is_not_frozen_for_longer_than_its_liveness_probe_allows():
    cluster = FakeCluster(VolumeUser("db-0", "strict", "lab-1", probe_seconds=5))
    with pytest.raises(Unreachable):
        await build_freeze(cluster).start()
    assert cluster.frozen == set()


async def test_only_a_successful_command_exempts_its_pod_from_the_freeze():
    prepared = VolumeUser("db-0", "prepared", "lab-1", command="sync", container_id="abc")
    crashed = VolumeUser("db-1", "crashed", "lab-1", command="sync")
    cluster = FakeCluster()
    assert await run_commands(cluster, VOLUME, [WRITER, prepared, crashed]) == {prepared.uid}
    cluster.hook_code = 1
    with pytest.raises(Refused):
        await run_commands(cluster, VOLUME, [prepared])
