"""The SQLite implementation of the store."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from sqlalchemy import Connection

from fairlead_controller.store import key_binding
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.sql_store import (
    DatabaseStatus,
    Engines,
    SqlStore,
    migrate_with_backup,
    require_current_schema,
)
from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite.compaction import compact_if_sparse
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, create_read_engine, create_write_engine
from fairlead_controller.store.sqlite.errors import translate_database_errors
from fairlead_controller.store.sqlite.process_lock import DataDirLock
from fairlead_wire.errors import Missing


class SqliteStore(SqlStore):
    """The SQLite database in a data directory.

    Open it with `create`, `open_exclusive` or `open_shared`.
    """

    @staticmethod
    def create(data_dir: Path, key: KeySource, random_bytes: Callable[[int], bytes] = os.urandom) -> SqliteStore:
        """Create the database if it does not exist, bind it to the encryption key and open it. Used by `init`."""
        with translate_database_errors(data_dir), ExitStack() as cleanup:
            lock = _lock_data_dir(data_dir, cleanup)
            _create_private_file(data_dir / DATABASE_FILE)
            engines = _create_engines(data_dir, cleanup)
            migrate_with_backup(data_dir, engines.durable)
            return _build_store(
                data_dir, engines, key_binding.bind_key(engines.durable, key, random_bytes), lock, cleanup
            )

    @staticmethod
    def open_exclusive(data_dir: Path, key: KeySource | None = None) -> SqliteStore:
        """Lock the data directory, migrate the database and open it. Used by `serve`.

        `key` is the new location of the encryption key, if it was moved.

        Raises `Refused` while another controller runs, `Missing` if there is no database, or `StorageFault`.
        """
        require_database(data_dir)
        with translate_database_errors(data_dir), ExitStack() as cleanup:
            lock = _lock_data_dir(data_dir, cleanup)
            engines = _create_engines(data_dir, cleanup)
            migrate_with_backup(data_dir, engines.durable)
            key = key or key_binding.find_moved_key(engines.read_only, data_dir)
            return _build_store(
                data_dir, engines, key_binding.unlock_database(engines.durable, key, remember=True), lock, cleanup
            )

    @staticmethod
    def open_shared(data_dir: Path, key: KeySource | None = None) -> SqliteStore:
        """Open the database without locking it, while a controller may be running. Used by `admin-cert`.

        The database must already have this release's schema.
        """
        require_database(data_dir)
        with translate_database_errors(data_dir), ExitStack() as cleanup:
            engines = _create_engines(data_dir, cleanup)
            require_current_schema(engines.read_only)
            key = key or key_binding.find_moved_key(engines.read_only, data_dir)
            return _build_store(
                data_dir, engines, key_binding.unlock_database(engines.durable, key, remember=False), None, cleanup
            )

    def copy_to_file(self, target: Path) -> None:
        backup.vacuum_into(self._data_dir / DATABASE_FILE, target)

    def _translate_errors(self) -> AbstractContextManager[None]:
        return translate_database_errors(self._data_dir)

    def _compact_blocking(self) -> None:
        compact_if_sparse(self._engines.durable)

    def _query_status(self, connection: Connection) -> DatabaseStatus:
        query = "SELECT sqlite_version(), page_count * page_size FROM pragma_page_count, pragma_page_size"
        version, size_bytes = connection.exec_driver_sql(query).one()
        return DatabaseStatus("sqlite", version, size_bytes)


def _lock_data_dir(data_dir: Path, cleanup: ExitStack) -> DataDirLock:
    lock = DataDirLock(data_dir)
    cleanup.callback(lock.release)
    return lock


def _create_engines(data_dir: Path, cleanup: ExitStack) -> Engines:
    path = data_dir / DATABASE_FILE
    engines = Engines(create_write_engine(path, "FULL"), create_write_engine(path, "NORMAL"), create_read_engine(path))
    cleanup.callback(engines.dispose)
    return engines


def _build_store(
    data_dir: Path, engines: Engines, cipher: ValueCipher, lock: DataDirLock | None, cleanup: ExitStack
) -> SqliteStore:
    """Return a `SqliteStore` that takes over closing the resources that are registered in `cleanup`."""
    cleanup.pop_all()
    return SqliteStore(data_dir, engines, cipher, lock)


def require_database(data_dir: Path) -> None:
    """Raise `Missing` unless the data directory contains a database."""
    if not (data_dir / DATABASE_FILE).is_file():
        raise Missing(
            f"No fleet found in {data_dir}.",
            "Check that --data is the controller's data directory, or create a fleet with `fairlead-controller init "
            f"--data {data_dir} --address HOST`.",
        )


def _create_private_file(path: Path) -> None:
    """Create the database file with mode 0600. SQLite gives its other files the same mode."""
    os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
