"""Creates SQLite engines with write-ahead logging (WAL), foreign keys and explicit transactions."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from sqlalchemy import Connection, Engine, create_engine, event
from sqlalchemy.engine import URL
from sqlalchemy.pool import StaticPool

from fairlead_controller.store.sqlite.write_lock import install_write_lock

DATABASE_FILE = "fairlead.db"
# Only `admin-cert` and backups compete with the single writer, and only for milliseconds.
BUSY_TIMEOUT_SECONDS = 10
READER_COUNT = 4
WAL_LIMIT_BYTES = 4 * 1024**2
"""The size at which SQLite starts a checkpoint. Without a limit, the WAL keeps the size of the largest transaction."""


def create_write_engine(path: Path, synchronous: str) -> Engine:
    """Create a single-connection engine for write transactions.

    With `synchronous` set to FULL, commits survive a power failure. With NORMAL, the newest commits may be lost.
    """
    pragmas = {"journal_mode": "WAL", "journal_size_limit": str(WAL_LIMIT_BYTES), "synchronous": synchronous}
    engine = _create_file_engine(path, "BEGIN IMMEDIATE", pragmas, connections=1)
    install_write_lock(engine, path.parent, BUSY_TIMEOUT_SECONDS)
    return engine


def create_read_engine(path: Path) -> Engine:
    """Create a read-only engine whose transactions see a consistent state, regardless of concurrent writes."""
    return _create_file_engine(path, "BEGIN", {"query_only": "ON"}, READER_COUNT)


def create_memory_engine() -> Engine:
    """Create a single-connection engine for a new in-memory database, for tests."""
    engine = create_engine("sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False})
    return _configure_engine(engine, "BEGIN", {})


def _create_file_engine(path: Path, begin_statement: str, pragmas: dict[str, str], connections: int) -> Engine:
    engine = create_engine(
        URL.create("sqlite", database=str(path)),
        connect_args={"check_same_thread": False, "timeout": BUSY_TIMEOUT_SECONDS},
        pool_size=connections,
        max_overflow=0,
    )
    return _configure_engine(engine, begin_statement, pragmas)


def _configure_engine(engine: Engine, begin_statement: str, pragmas: dict[str, str]) -> Engine:
    """Make the engine set the pragmas on each new connection and start transactions with `begin_statement`."""
    settings = {"busy_timeout": str(BUSY_TIMEOUT_SECONDS * 1000), "foreign_keys": "ON", **pragmas}

    @event.listens_for(engine, "connect")
    def on_connect(connection: Any, _record: object) -> None:
        # By default, sqlite3 starts a transaction only at the first write, so earlier reads could see different states.
        connection.isolation_level = None
        for name, value in settings.items():
            connection.execute(f"PRAGMA {name}={value}")

    @event.listens_for(engine, "begin")
    def on_begin(connection: Connection) -> None:
        connection.exec_driver_sql(begin_statement)

    return engine
