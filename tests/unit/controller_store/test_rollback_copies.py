"""Database copies from upgrades and restores expire, but never one that a rollback or a user needs."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from fairlead_controller.store.sqlite.restore import keep_as_replaced
from fairlead_controller.store.sqlite.rollback_copies import MIN_AGE_SECONDS, prune_rollback_copies


def list_files(directory: Path) -> set[str]:
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "name", ["before-upgrade-2026010{}T000000Z.db", "before-uninstall-2026010{}T000000Z.db", "backups/before-000{}.db"]
)
def test_only_old_copies_with_three_successors_are_deleted(tmp_path: Path, name: str) -> None:
    (tmp_path / "backups").mkdir()
    copies = [name.format(number) for number in range(1, 6)]
    others = {"fairlead.db", "before-upgrade-1.db", "backups/before-0.3.0.db", f"{copies[0]}.keep"}
    for file in (*copies, *others):
        (tmp_path / file).touch()
    prune_rollback_copies(tmp_path, time.time() + MIN_AGE_SECONDS - 3600)
    assert list_files(tmp_path) == {*copies, *others}
    prune_rollback_copies(tmp_path, time.time() + 100 * MIN_AGE_SECONDS)
    assert list_files(tmp_path) == {*copies[2:], *others}


def test_replaced_database_and_its_write_ahead_log_are_one_copy(tmp_path: Path) -> None:
    names = []
    for _ in range(5):
        (tmp_path / "fairlead.db").touch()
        (tmp_path / "fairlead.db-wal").touch()
        names.append(keep_as_replaced(tmp_path, tmp_path, "20260101T000000Z").name)
    prune_rollback_copies(tmp_path, time.time() + 2 * MIN_AGE_SECONDS)
    assert list_files(tmp_path) == {name + suffix for name in names[2:] for suffix in ("", "-wal")}
