"""`fairlead volume restore` after the schedule has backed up an accident."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import pytest

from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.planning import requests
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.controller.volume_world import BACKUP, DATA, World, resolve
from fairlead_wire.errors import Invalid, Refused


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


def test_lost_volume_without_s3_suggests_a_command_that_needs_consent(beside, monkeypatch, tmp_path, fairlead):
    world = World(beside, monkeypatch, tmp_path)
    world.volumes, world.backups, world.bucket = [replace(DATA, node="lab-3")], [], None
    world.nodes_with_data.clear()
    refusal = fairlead("volume", "restore", "--missing", "-y")
    command = re.findall("`fairlead (.+? --empty .+?)`", refusal.err)[0].split()
    assert (refusal.code, fairlead(*command).code, world.list_operations()) == (1, 1, [])
    assert fairlead(*command, "-y").code == 0
    assert [(item.claim, item.starts_empty) for item in world.list_operations()] == [(DATA.claim, True)]


def test_empty_volume_never_replaces_a_backup(beside, monkeypatch, tmp_path, fairlead):
    world = World(beside, monkeypatch, tmp_path)
    world.volumes = [DATA]
    world.nodes_with_data.clear()
    assert fairlead("volume", "restore", "--missing", "--empty", "shop/typo", "-y").code == 1
    assert fairlead("volume", "restore", "--missing", "--empty", DATA.claim, "-y").code == 0
    assert [item.backup for item in world.list_operations()] == [BACKUP]


def test_restore_into_a_deleted_namespace_names_the_next_step(beside, monkeypatch, tmp_path, fairlead):
    World(beside, monkeypatch, tmp_path).volumes = []
    rejection = Refused('Kubernetes rejected the request: namespaces "shop" not found.')
    monkeypatch.setattr(ClusterAccess, "request", lambda _, verb, *__: resolve(rejection if verb == "POST" else {}))
    monkeypatch.setattr(requests, "derive_volume", lambda *_: replace(DATA, manifest='{"spec": {}}'))
    fairlead("volume", "restore", DATA.claim, "-y").expect_error("`kubectl create namespace shop`")


def test_unreadable_record_is_named_before_a_volume_starts_empty(beside, monkeypatch, tmp_path, fairlead):
    scan = VolumeCatalog.scan
    world = World(beside, monkeypatch, tmp_path)
    world.volumes, world.backups = [DATA], []
    world.nodes_with_data.clear()
    monkeypatch.setattr(VolumeCatalog, "scan", scan)
    monkeypatch.setattr(VolumeCatalog, "read", lambda *_: resolve(Invalid("The record is damaged.")))
    monkeypatch.setattr(type(world.bucket.s3), "list_directories", lambda *_: resolve(["shop_data_pv-1"]))
    result = fairlead("volume", "restore", "--missing", "--empty", DATA.claim, "--dry-run")
    assert "volumes/lab/shop_data_pv-1" in result.out + result.err, result
