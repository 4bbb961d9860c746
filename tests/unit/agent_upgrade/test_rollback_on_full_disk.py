"""The rollback of a controller upgrade when the database cannot be rewritten."""

import sqlite3
from contextlib import closing, suppress

import pytest

from fairlead_agent.upgrade.replacement import controller_state


def fail_to_copy(backup, database):
    raise OSError("database or disk is full")


@pytest.mark.parametrize(("schema", "may_start"), [("old", True), ("migrated", False)])
def test_old_controller_may_start_only_on_its_own_schema(tmp_path, monkeypatch, schema, may_start):
    for name, version in (("backup.db", "old"), ("fairlead.db", schema)):
        with closing(sqlite3.connect(tmp_path / name)) as database:
            database.executescript(
                "CREATE TABLE event (id); CREATE TABLE audit (number);"
                f"CREATE TABLE alembic_version AS SELECT '{version}' AS version_num"
            )
    (tmp_path / "prepared").touch()
    monkeypatch.setattr(controller_state, "_copy_database", fail_to_copy)
    state = controller_state.ControllerState(tmp_path, (), tmp_path / "backup.db")
    with suppress(OSError):
        state.restore()
    assert state.needs_restore() != may_start
