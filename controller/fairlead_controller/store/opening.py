"""Opens the SQLite or PostgreSQL database of a data directory. All functions block.

Every function applies the URL file that the data directory remembers. The PostgreSQL modules are imported on first use,
because their driver is optional.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING

from sqlalchemy import Engine

from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.location import DatabaseLocation, locate_database, remember_location
from fairlead_controller.store.postgres.driver import require_driver
from fairlead_controller.store.sql_store import SqlStore
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_controller.store.sqlite.errors import translate_database_errors
from fairlead_controller.store.sqlite_store import SqliteStore

if TYPE_CHECKING:
    from fairlead_controller.store.postgres_database import PostgresDatabase

__all__ = [
    "DatabaseLocation",
    "connect_postgres",
    "create_side_engine",
    "create_store",
    "has_database",
    "locate_database",
    "open_exclusive",
    "open_shared",
    "remember_location",
    "translate_errors",
    "wait_for_leadership",
]


def has_database(location: DatabaseLocation) -> bool:
    """Return whether the database was initialized. Raises `StorageFault` if PostgreSQL is unreachable."""
    if _find_url_file(location) is None:
        return (location.data_dir / DATABASE_FILE).exists()
    with connect_postgres(location, exclusive=False) as database:
        return database.has_rows("seal")


def create_store(
    location: DatabaseLocation, key: KeySource, random_bytes: Callable[[int], bytes] = os.urandom
) -> SqlStore:
    """Create the tables if they do not exist, bind them to the encryption key and open the database exclusively."""
    if (url_file := _find_url_file(location)) is None:
        return SqliteStore.create(location.data_dir, key, random_bytes)
    from fairlead_controller.store import postgres_store

    return postgres_store.create_store(location.data_dir, url_file, key, random_bytes)


def open_exclusive(location: DatabaseLocation, key: KeySource | None = None) -> SqlStore:
    """Lock, migrate and open the database, for a command that requires all controllers to be stopped.

    `key` overrides the stored location of the encryption key. Raises `Refused` while a controller runs, `Missing` if
    there is no fleet, or `StorageFault`.
    """
    if (url_file := _find_url_file(location)) is None:
        return SqliteStore.open_exclusive(location.data_dir, key)
    from fairlead_controller.store import postgres_store

    return postgres_store.open_exclusive(location.data_dir, url_file, key)


def open_shared(location: DatabaseLocation, key: KeySource | None = None) -> SqlStore:
    """Open the database while a controller may be running. The database must already have this release's schema."""
    if (url_file := _find_url_file(location)) is None:
        return SqliteStore.open_shared(location.data_dir, key)
    from fairlead_controller.store import postgres_store

    return postgres_store.open_shared(location.data_dir, url_file, key)


def wait_for_leadership(
    location: DatabaseLocation,
    key: KeySource | None,
    stop: threading.Event,
    on_wait: Callable[[str], None],
    on_lost: Callable[[str], None],
) -> SqlStore | None:
    """Wait until this controller is the leader, then migrate and open the database. Return None after `stop` is set.

    An unreachable PostgreSQL server is retried. A wrong key, URL or password is raised as soon as it is detected.
    `on_wait` receives each new reason for waiting. `on_lost` receives the reason for losing the lease, on another
    thread, and must stop the process: its memory may no longer match the database.

    On SQLite, this is the same as `open_exclusive`.
    """
    if (url_file := _find_url_file(location)) is None:
        return SqliteStore.open_exclusive(location.data_dir, key)
    from fairlead_controller.store import postgres_store

    return postgres_store.wait_for_leadership(location.data_dir, url_file, key, stop, on_wait, on_lost)


def connect_postgres(location: DatabaseLocation, exclusive: bool) -> AbstractContextManager[PostgresDatabase]:
    """Connect to PostgreSQL for a block, without a key and without migrating. Errors in the block are translated.

    With `exclusive`, the leader lock is held, and `Refused` is raised while a controller runs.
    """
    url_file = _find_url_file(location)
    assert url_file is not None
    from fairlead_controller.store.postgres_database import use_database

    return use_database(url_file, exclusive)


def create_side_engine(location: DatabaseLocation) -> Engine:
    """Create a reconnecting PostgreSQL engine that a standby can write with. It must not change the fleet's data."""
    url_file = _find_url_file(location)
    assert url_file is not None
    from fairlead_controller.store.postgres import connections
    from fairlead_controller.store.postgres.url import read_url_file

    return connections.create_side_engine(read_url_file(url_file))


def is_server_unverified(location: DatabaseLocation) -> bool:
    """Return whether the PostgreSQL URL accepts a remote server without verifying its certificate."""
    url_file = _find_url_file(location)
    assert url_file is not None
    from fairlead_controller.store.postgres.url import read_url_file

    return read_url_file(url_file).accepts_unverified_server(os.environ)


def translate_errors(location: DatabaseLocation) -> AbstractContextManager[None]:
    """Convert the database's exceptions in a block to a `FairleadError` with a next step."""
    if _find_url_file(location) is None:
        return translate_database_errors(location.data_dir)
    from fairlead_controller.store.postgres.errors import translate_postgres_errors

    return translate_postgres_errors()


def _find_url_file(location: DatabaseLocation) -> Path | None:
    """Return the specified or remembered URL file, or None for SQLite. Raises `Missing` if the driver is missing."""
    url_file = locate_database(location.data_dir, location.url_file).url_file
    if url_file is not None:
        require_driver()
    return url_file
