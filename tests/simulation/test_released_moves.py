"""The current controller completes or rolls back a volume move that a release left in progress.

The agents keep the release's capabilities. `VolumeFleet` checks that the pod starts only on its newest rows.
"""

from unittest.mock import AsyncMock

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_testing.recording.operations import SUFFIX, continue_operation
from fairlead_testing.released import FIXTURES, each_release_with
from fairlead_testing.simulation.volumes.restic import DATA_FILE, FakeRestic
from fairlead_wire.protocol.volumes import get_copy_path

pytestmark = pytest.mark.slow

UNVERIFIED_MOVE = FIXTURES / f"0.3.0/operations/move-install{SUFFIX}"


@each_release_with(f"operations/move-copy-changes{SUFFIX}")
def test_move_continues_with_the_final_copy(release, tmp_path):
    async def test(user, expected):
        assert user.operations[-1].phase is VolumePhase.COPY_CHANGES
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        await user.settle_volume()
        assert user.fleet.writer.node.name == "lab-1"
        assert len(user.fleet.list_files()) == 1

    continue_operation(release.directory / f"operations/move-copy-changes{SUFFIX}", tmp_path, test)


@pytest.mark.parametrize(
    ("can_restore", "phase", "node"),
    [(True, VolumePhase.AWAIT_CONFIRMATION, "lab-1"), (False, VolumePhase.FAILED, "lab-2")],
)
def test_damaged_copy_is_never_installed(tmp_path, monkeypatch, can_restore, phase, node):
    if not can_restore:
        monkeypatch.setattr(FakeRestic, "run", AsyncMock(return_value=VolumeResult(code=1)))

    async def test(user, expected):
        [move] = user.operations
        assert move.phase is VolumePhase.INSTALL
        staged = user.get_node(move.node).resolve(get_copy_path(move.target.path, move.incoming_copy)) / DATA_FILE
        staged.write_bytes(bytes(staged.stat().st_size))

        assert (await user.finish_volume()).phase is phase
        assert user.fleet.writer.node.name == node

    continue_operation(UNVERIFIED_MOVE, tmp_path, test)
