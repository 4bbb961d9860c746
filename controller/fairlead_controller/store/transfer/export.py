"""Writes the content of a PostgreSQL database to a SQLite file."""

from __future__ import annotations

import sqlite3
import threading
from contextlib import closing
from functools import cache
from pathlib import Path

from sqlalchemy import Column, Connection, Integer, LargeBinary, MetaData, Table, select
from sqlalchemy.dialects import sqlite
from sqlalchemy.schema import CreateTable

from fairlead_controller.store import migrate
from fairlead_controller.store.sqlite.backup import check_integrity
from fairlead_controller.store.sqlite.engine import create_memory_engine
from fairlead_controller.store.transfer.sequences import read_last_id, write_last_sqlite_id
from fairlead_wire.errors import Refused

BATCH_ROWS = 500
LARGE_BATCH_ROWS = 16
"""The batch size of tables with binary columns. One assignment or revision can have several megabytes."""
# Alembic keeps the state of a running migration in global variables.
_MIGRATION_LOCK = threading.Lock()


def export_database(source: Connection, target: Path) -> None:
    """Copy a PostgreSQL database into the empty SQLite file `target`, with the same schema revision.

    `source` must use the isolation level REPEATABLE READ, so that all tables are read in one snapshot. Raises
    `sqlite3.Error` and SQLAlchemy's errors.
    """
    revision, metadata = migrate.read_schema_revision(source), MetaData()
    metadata.reflect(source)
    with closing(sqlite3.connect(target)) as copy:
        # The caller discards an incomplete file, and syncs a complete one.
        copy.executescript("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF")
        for statement in list_schema_statements(revision) or map(_build_create_statement, metadata.sorted_tables):
            copy.execute(statement)
        names = {name for (name,) in copy.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
        for table in metadata.sorted_tables:
            if table.name in names:
                _copy_table(source, table, copy)
        copy.commit()
    check_integrity(target)


@cache
def list_schema_statements(revision: str) -> tuple[str, ...]:
    """Return the statements that create a schema revision in SQLite, or nothing if this release does not know it."""
    engine = create_memory_engine()
    try:
        with _MIGRATION_LOCK, engine.begin() as connection:
            migrate.upgrade_schema(connection, revision or "base")
            query = "SELECT sql FROM sqlite_master WHERE name NOT LIKE 'sqlite_%' ORDER BY type DESC, name"
            return tuple(connection.exec_driver_sql(query).scalars())
    except Refused:
        return ()
    finally:
        engine.dispose()


def choose_batch_rows(table: Table) -> int:
    """Return the number of a table's rows to keep in memory at a time."""
    return LARGE_BATCH_ROWS if any(isinstance(column.type, LargeBinary) for column in table.columns) else BATCH_ROWS


def _build_create_statement(table: Table) -> str:
    """Return the statement that creates a table of a newer release in SQLite, with its columns and primary key."""
    columns = (
        Column(
            column.name,
            Integer() if isinstance(column.type, Integer) else column.type.as_generic(),
            primary_key=column.primary_key,
        )
        for column in table.columns
    )
    return str(CreateTable(Table(table.name, MetaData(), *columns)).compile(dialect=sqlite.dialect()))


def _copy_table(source: Connection, table: Table, copy: sqlite3.Connection) -> None:
    names, markers = (f'"{column.name}"' for column in table.columns), "?" * len(table.columns)
    insert = f'INSERT INTO "{table.name}" ({", ".join(names)}) VALUES ({", ".join(markers)})'  # noqa: S608
    query = select(table).order_by(*table.primary_key).execution_options(yield_per=choose_batch_rows(table))
    with source.execute(query) as result:
        for rows in result.partitions():
            copy.executemany(insert, map(tuple, rows))
    write_last_sqlite_id(copy, table.name, read_last_id(source, table))
