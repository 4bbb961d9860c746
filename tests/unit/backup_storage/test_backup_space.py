"""A short disk deletes large old database backups, but never the newest ones, small ones or other files."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.plan.desired.eviction import EvictionThresholds
from fairlead_controller.process.backup_space import free_backup_space
from fairlead_testing.controller.memory_store import MemoryStore

MIB = 1 << 20
GIB = 1 << 30
NOW = 1_800_000_000.0
OLD = ["fairlead-20270101.db", "change-000001-20290101T000000Z-a.db", "fairlead-20270102.db"]
KEPT = ["fairlead-20270103.db", "fairlead-20990101.db", "change-000002-20270101T000000Z-b.db", "before-x.db", "my.db"]


@pytest.mark.parametrize(
    ("size", "free", "deleted"), [(GIB, 5 * GIB, 0), (GIB, GIB, 1), (GIB, -9 * GIB, 3), (MIB, 0, 0)]
)
async def test_oldest_backups_are_deleted_until_the_next_fits(tmp_path: Path, monkeypatch, size, free, deleted) -> None:
    directory = tmp_path / "backups"
    directory.mkdir()
    for order, name in enumerate(KEPT + OLD):
        (directory / name).touch()
        os.truncate(directory / name, size)
        os.utime(directory / name, (order, order))

    def list_deleted() -> list[str]:
        return [name for name in KEPT + OLD if not (directory / name).exists()]

    monkeypatch.setattr(
        shutil, "disk_usage", lambda _: SimpleNamespace(total=99 * GIB, free=free + size * len(list_deleted()))
    )
    await free_backup_space(MemoryStore(), tmp_path, NOW)
    assert list_deleted() == OLD[:deleted]


@pytest.mark.parametrize(
    ("thresholds", "expected"),
    [
        (None, 128 * MIB),
        (EvictionThresholds(), 32 * GIB),
        (EvictionThresholds("1Gi", "1Gi"), 3 * GIB),
        (EvictionThresholds("20%", "1Gi"), 42 * GIB),
    ],
)
def test_reserve_follows_the_higher_eviction_threshold(thresholds: EvictionThresholds | None, expected: int) -> None:
    assert DiskReserve(thresholds).compute_bytes(200 * GIB) == expected
