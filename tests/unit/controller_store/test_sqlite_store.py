"""Behavior specific to the file-based store: locks, migrations, backups and full disks."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from alembic.autogenerate import compare_metadata
from alembic.runtime.migration import MigrationContext
from sqlalchemy import event
from sqlalchemy.pool import Pool

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.event import Event
from fairlead_controller.store import migrate
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.sqlite.engine import create_memory_engine, create_write_engine
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.store.tables import Row
from fairlead_wire.errors import Missing, Refused

DAY = 86_400.0
NOW = 1_795_000_000.0


def append_event(message: str) -> Any:
    """Return a transaction that appends an event with this message."""
    return lambda r: r.events.append(Event("k", message), NOW)


async def read_messages(store: SqliteStore) -> list[str]:
    return [event.message for event in await store.read(lambda r: r.events.list_page())]


def test_migrations_produce_current_schema() -> None:
    engine = create_memory_engine()
    with engine.begin() as connection:
        migrate.upgrade_schema(connection)
        migrate.upgrade_schema(connection)
        assert migrate.read_schema_revision(connection) == migrate.HEAD_REVISION
        assert compare_metadata(MigrationContext.configure(connection), Row.metadata) == []
    engine.dispose()


def test_migrated_cluster_gets_first_edition_and_no_addons() -> None:
    engine = create_memory_engine()
    with engine.begin() as connection:
        migrate.upgrade_schema(connection)
        columns = "(name, revision, phase, destroy_data, first_accepted_at)"
        connection.exec_driver_sql(f"INSERT INTO cluster {columns} VALUES ('lab', 1, 'active', 0, 5.0)")
        assert not connection.exec_driver_sql("SELECT born_with_addons FROM cluster").scalar_one()
        columns = "(cluster, number, spec_json, spec_yaml, files_json, accepted_at)"
        connection.exec_driver_sql(f"INSERT INTO revision {columns} VALUES ('lab', 1, '{{}}', '', '{{}}', 5.0)")
        assert connection.exec_driver_sql("SELECT edition FROM revision").scalar_one() == Edition.FIRST
    engine.dispose()


async def test_database_of_newer_release_is_rejected(data: Path, key: KeySource) -> None:
    await SqliteStore.create(data, key).close()
    with closing(sqlite3.connect(data / "fairlead.db")) as newer, newer:
        newer.execute("UPDATE alembic_version SET version_num = '9999'")
    with pytest.raises(Refused, match="newer Fairlead"):
        SqliteStore.open_exclusive(data)
    with pytest.raises(Refused, match="different Fairlead version"):
        SqliteStore.open_shared(data)


async def test_writer_waits_for_checkpoint_of_another_store(data: Path, key: KeySource) -> None:
    """SQLite lets both proceed at once, which can corrupt the database in older SQLite versions."""
    store = SqliteStore.create(data, key)
    shared = SqliteStore.open_shared(data)
    third_engine = create_write_engine(data / "fairlead.db", "FULL")
    with third_engine.connect():  # No transaction is open: it has committed.
        writers = [
            asyncio.create_task(write(append_event("later")))
            for write in (store.write, store.write_relaxed, shared.write)
        ]
        assert (await asyncio.wait(writers, timeout=0.2))[0] == set()
        assert await read_messages(store) == []
    await asyncio.gather(*writers)
    assert await read_messages(store) == ["later"] * 3
    third_engine.dispose()
    await shared.close()
    await store.close()


def test_missing_database_suggests_init(tmp_path: Path) -> None:
    with pytest.raises(Missing, match="fairlead-controller init"):
        SqliteStore.open_exclusive(tmp_path)


async def test_non_database_file_is_reported(data: Path) -> None:
    (data / "fairlead.db").write_bytes(b"not a database" * 100)
    with pytest.raises(StorageFault, match="not a SQLite database"):
        SqliteStore.open_exclusive(data)


@contextmanager
def limit_database_size(pages: int) -> Iterator[None]:
    """Limit the connections opened in this block to `pages` pages of 4 KiB, to simulate a full disk."""

    def set_page_limit(connection: Any, _record: object) -> None:
        connection.execute(f"PRAGMA max_page_count={pages}")

    event.listen(Pool, "connect", set_page_limit)
    try:
        yield
    finally:
        event.remove(Pool, "connect", set_page_limit)


async def test_full_disk_is_reported_without_data_loss_and_recovers(data: Path, key: KeySource) -> None:
    await SqliteStore.create(data, key).close()
    with limit_database_size(60):
        store = SqliteStore.open_exclusive(data)
        with pytest.raises(StorageFault, match=r"is full.*Free disk space"):
            await store.write(lambda r: [append_event("x" * 10_000)(r) for _ in range(100)])
        assert await read_messages(store) == []
        await store.write(append_event("small enough"))
        assert await read_messages(store) == ["small enough"]
        await store.close()


async def test_daily_backups_are_kept_for_a_week(data: Path, key: KeySource) -> None:
    store = SqliteStore.create(data, key)
    await store.write(append_event("precious"))
    for day in range(10):
        backup = await store.backup_if_due(NOW + day * DAY)
        assert backup is not None
        assert await store.backup_if_due(NOW + day * DAY + 60) is None
    backup_names = sorted(path.name for path in (data / "backups").iterdir())
    assert backup_names == [f"fairlead-202611{day}.db" for day in range(21, 28)]
    with closing(sqlite3.connect(data / "backups" / backup_names[-1])) as copy:
        assert copy.execute("SELECT message FROM event").fetchall() == [("precious",)]
    await store.close()


async def test_future_dated_backup_does_not_evict_others(data: Path, key: KeySource) -> None:
    store = SqliteStore.create(data, key)
    future_backup = await store.backup_if_due(NOW + 300 * DAY)
    for day in range(8):
        backup = await store.backup_if_due(NOW + day * DAY)
        assert backup is not None
        assert backup.exists()
    backup_names = sorted(path.name for path in (data / "backups").iterdir())
    assert future_backup is not None
    assert backup_names == [*(f"fairlead-202611{day}.db" for day in range(19, 26)), future_backup.name]
    await store.close()


async def test_failed_backup_leaves_no_partial_file(data: Path, key: KeySource) -> None:
    store = SqliteStore.create(data, key)
    (data / "backups").write_text("in the way")
    with pytest.raises(StorageFault, match="Cannot create a backup"):
        await store.backup_if_due(NOW)
    (data / "backups").unlink()
    assert await store.backup_if_due(NOW) is not None
    assert len(list((data / "backups").iterdir())) == 1
    await store.close()


async def test_a_restored_backup_opens_with_the_same_key(data: Path, key: KeySource, tmp_path: Path) -> None:
    store = SqliteStore.create(data, key)
    await store.write(append_event("precious"))
    backup = await store.backup_if_due(NOW)
    await store.close()
    assert backup is not None
    restored = tmp_path / "restored"
    restored.mkdir()
    backup.rename(restored / "fairlead.db")
    reopened = SqliteStore.open_exclusive(restored)
    assert await read_messages(reopened) == ["precious"]
    await reopened.close()
