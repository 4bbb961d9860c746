"""The volume manager's use of the backup window."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from fairlead_controller.model.backups.volumes import VolumeAction, VolumePhase
from fairlead_controller.plan.operations import volumes as transitions
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_testing.simulation.volumes.scenario import VolumeScenario

pytestmark = pytest.mark.slow


def test_closed_window_allows_only_manual_backups_and_the_backup_after_a_restore(tmp_path, monkeypatch):
    async def test(user):
        hour = time.gmtime(user.fleet.controller.subsystems.deps.clock.now() + 6 * 3600).tm_hour
        await user.apply(change_spec(user.read_spec(), backups={"volumes": {"window": f"{hour}:00-{hour}:30"}}))
        await user.fleet.advance_time(120.0)
        assert not user.operations

        queued = replace((await user.plan_backup())[0], needs_window=True)
        await user.submit([queued])
        canceled = await user.finish_volume()
        assert (canceled.phase, canceled.backup) == (VolumePhase.FAILED, None)

        await user.start_volume_restore()  # after a manual backup
        await user.finish_volume()
        await user.confirm_volume()
        monkeypatch.setattr(transitions, "HISTORY_SECONDS", 1.0)  # the restore must outlast its history

        def is_backed_up():
            newest = user.operations[-1:]
            return any(item.action is VolumeAction.BACKUP and item.phase is VolumePhase.SUCCEEDED for item in newest)

        assert not is_backed_up()
        await user.wait_until(is_backed_up, "a backup of the restored volume", 1.0)

    run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1), test, tmp_path)
