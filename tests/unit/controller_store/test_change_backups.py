"""The database is backed up after each change of membership, without evicting the daily backups."""

from __future__ import annotations

import asyncio
import os
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.process.change_backups import back_up_changes
from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.planner.world import build_node

FLEET = FleetRecord("f", 1, "a:1", "a:2", 0.0)
CLOCK = Clock(lambda: 1_800_000_000.0, bytes)
Change = Callable[[Repositories], object]


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[SqliteStore]:
    ensure_key_file(tmp_path / "seal.key", os.urandom)
    store = SqliteStore.create(tmp_path, KeySource(KeyKind.FILE, str(tmp_path / "seal.key")))
    await store.write(lambda repositories: repositories.fleets.put(FLEET))
    yield store
    await store.close()


async def run_changes(store: SqliteStore, data: Path, *changes: Change) -> list[list[str]]:
    """Apply one change before each check, and return the node names in each backup, oldest first."""
    pending = list(changes)

    async def sleep(seconds: float) -> None:
        if not pending:
            raise asyncio.CancelledError
        await store.write(pending.pop(0))

    with pytest.raises(asyncio.CancelledError):
        await back_up_changes(store, data, CLOCK, sleep)
    return [read_nodes(path) for path in sorted((data / backup.BACKUP_DIR).glob("change-*"))]


def read_nodes(path: Path) -> list[str]:
    with closing(sqlite3.connect(path)) as database:
        return [name for (name,) in database.execute("SELECT name FROM node ORDER BY name")]


def enroll(number: int) -> Change:
    return lambda repositories: repositories.nodes.put(build_node(number))


async def test_each_change_is_backed_up_once_even_across_a_restart(store: SqliteStore, tmp_path: Path) -> None:
    await run_changes(store, tmp_path, enroll(1), enroll(1), enroll(2))
    backups = await run_changes(store, tmp_path, enroll(2), lambda repositories: repositories.nodes.remove("id-lab-1"))
    assert backups == [["lab-1"], ["lab-1", "lab-2"], ["lab-2"]]


async def test_rotation_keeps_the_daily_backups(store: SqliteStore, tmp_path: Path) -> None:
    daily = backup.backup_if_due(tmp_path, CLOCK.now())
    backups = await run_changes(store, tmp_path, *map(enroll, range(1, 14)))
    assert [len(names) for names in backups] == list(range(4, 14))
    assert daily is not None
    assert daily.exists()


async def test_an_unconfirmed_restore_is_not_backed_up(store: SqliteStore, tmp_path: Path) -> None:
    await store.write(lambda repositories: repositories.fleets.put(replace(FLEET, restored_at=1.0)))
    assert await run_changes(store, tmp_path, enroll(1)) == []


async def test_a_failed_backup_is_reported(store: SqliteStore, tmp_path: Path) -> None:
    (tmp_path / backup.BACKUP_DIR).write_text("not a directory")
    await run_changes(store, tmp_path, enroll(1))
    events = await store.read(lambda repositories: repositories.events.list_page(limit=10))
    assert [event.kind for event in events] == ["upkeep-failed"]
