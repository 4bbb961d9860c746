"""`fairlead volume restore` after the schedule has backed up an accident."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import pytest

from fairlead_testing.controller.volume_world import BACKUP, DATA, World


@pytest.mark.parametrize(
    ("arguments", "node"), [((DATA.claim, "--node", "lab-3"), "lab-3"), (("--missing",), DATA.node)]
)
def test_restore_after_a_shrink_suggests_working_commands(beside, monkeypatch, tmp_path, fairlead, arguments, node):
    world = World(beside, monkeypatch, tmp_path)
    world.volumes = [DATA]
    world.backups.insert(0, replace(BACKUP, id="b" * 64, size=3, created_at=BACKUP.created_at + 60))
    world.nodes_with_data.clear()
    refusal = fairlead("volume", "restore", *arguments, "-y")
    assert (refusal.code, world.list_operations()) == (1, [])
    commands = dict.fromkeys(re.findall("`fairlead (.+? --backup .+?)`", refusal.err))
    for command, backup in zip(commands, world.backups, strict=True):
        [operation] = json.loads(fairlead(*command.split(), "--dry-run", "-o", "json").out)["operations"]
        assert (operation["backup"]["id"], operation["node"]) == (backup.id, node)


def test_listing_shows_the_partners_of_a_backup(beside, monkeypatch, tmp_path, fairlead):
    world = World(beside, monkeypatch, tmp_path)
    world.backups[:] = [replace(BACKUP, group="instant", partners=("shop/wal",))]
    assert "shop/wal" in fairlead("volume", "ls", DATA.claim).out
