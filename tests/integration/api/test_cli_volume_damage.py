"""`fairlead volume restore --skip-damaged` against the real service. The phases are fakes."""

import json
from dataclasses import replace

from fairlead_controller.model.backups.volumes import LostFiles
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_testing.controller.volume_world import BACKUP, DATA, World, resolve


def test_partial_restore_requires_a_backup_and_reports_the_lost_files(beside, monkeypatch, tmp_path, fairlead):
    world = World(beside, monkeypatch, tmp_path)
    lost = LostFiles(2, ("base/1234",))
    monkeypatch.setattr(PhaseRunner, "run", lambda runner: resolve(replace(runner.operation, lost_files=lost)))
    command = ("volume", "restore", DATA.claim, "--skip-damaged", "-y")

    fairlead(*command).expect_error("--backup")
    result = fairlead(*command, "--backup", BACKUP.id, "-o", "json")

    [operation] = json.loads(result.out)["operations"]
    assert (operation["lost_file_count"], operation["lost_files"]) == (2, ["base/1234"])
    assert "base/1234" in result.err
    assert [item.skips_damaged for item in world.list_operations()] == [True]
