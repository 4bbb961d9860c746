"""The SQLite implementation of the store, with one writer thread and a few reader threads."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from sqlalchemy import Engine
from sqlmodel import Session

from fairlead_controller.model.node import Node
from fairlead_controller.store import key_binding, migrate
from fairlead_controller.store.encryption import BackupKey, ValueCipher
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.repositories.nodes import SqlNodes
from fairlead_controller.store.repositories.transaction import SqlRepositories
from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, READER_COUNT, create_read_engine, create_write_engine
from fairlead_controller.store.sqlite.errors import StorageFault, translate_database_errors
from fairlead_controller.store.sqlite.process_lock import DataDirLock
from fairlead_controller.store.sqlite.table_cache import TableCache, TableCacheView
from fairlead_wire.errors import Missing, Refused

T = TypeVar("T")


@dataclass(frozen=True)
class _Engines:
    """The three SQLAlchemy engines of one database.

    Commits of `durable` survive a power failure. `relaxed` is for data that agents report again anyway. `read_only`
    cannot write.
    """

    durable: Engine
    relaxed: Engine
    read_only: Engine

    def dispose(self) -> None:
        """Close the connections of all engines."""
        for engine in (self.durable, self.relaxed, self.read_only):
            engine.dispose()


class SqliteStore:
    """The SQLite database in a data directory. Implements `port.Store`.

    Open it with `create`, `open_exclusive` or `open_shared`.
    """

    def __init__(self, data_dir: Path, engines: _Engines, cipher: ValueCipher, lock: DataDirLock | None) -> None:
        self._data_dir = data_dir
        self._engines = engines
        self._cipher = cipher
        self._lock = lock
        self._table_cache = TableCache()
        self._nodes: Mapping[str, Node] = {}
        self._write_pool = ThreadPoolExecutor(1, "store-write")
        self._read_pool = ThreadPoolExecutor(READER_COUNT, "store-read")

    @staticmethod
    def create(data_dir: Path, key: KeySource, random_bytes: Callable[[int], bytes] = os.urandom) -> SqliteStore:
        """Create the database if it does not exist, bind it to the encryption key and open it. Used by `init`."""
        with translate_database_errors(data_dir), ExitStack() as cleanup:
            lock = _lock_data_dir(data_dir, cleanup)
            _create_private_file(data_dir / DATABASE_FILE)
            engines = _create_engines(data_dir, cleanup)
            _migrate_with_backup(data_dir, engines.durable)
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
            _migrate_with_backup(data_dir, engines.durable)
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
            _require_current_schema(engines.read_only)
            key = key or key_binding.find_moved_key(engines.read_only, data_dir)
            return _build_store(
                data_dir, engines, key_binding.unlock_database(engines.durable, key, remember=False), None, cleanup
            )

    async def read(self, work: Callable[[Repositories], T]) -> T:
        return await self._run_in_pool(self._read_pool, self._engines.read_only, work)

    async def get_node(self, node_id: str) -> Node | None:
        """Return a node as of the latest commit, usually from memory.

        This is safe because only the process that holds the data directory's lock changes nodes.
        """
        return self._nodes.get(node_id) or await self.read(lambda repositories: repositories.nodes.get(node_id))

    async def write(self, work: Callable[[Repositories], T]) -> T:
        return await self._run_in_pool(self._write_pool, self._engines.durable, work)

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a cheaper write transaction that a power failure may lose."""
        return await self._run_in_pool(self._write_pool, self._engines.relaxed, work)

    async def backup_if_due(self, now: float) -> Path | None:
        """Create today's backup and return its path, or return None if it exists. Raises `StorageFault`."""
        return await asyncio.to_thread(backup.backup_if_due, self._data_dir, now)

    async def read_backup_key(self) -> BackupKey:
        """Return the key that encrypts snapshots and backups outside the database."""
        with translate_database_errors(self._data_dir):
            return self._cipher.derive_backup_key(
                await asyncio.to_thread(key_binding.read_salt, self._engines.read_only)
            )

    async def close(self) -> None:
        """Wait for the submitted transactions, then close the database and release the lock."""
        await asyncio.to_thread(self._close_blocking)

    def _close_blocking(self) -> None:
        """Wait for the worker threads, then close the engines and release the lock."""
        self._write_pool.shutdown()
        self._read_pool.shutdown()
        self._engines.dispose()
        if self._lock is not None:
            self._lock.release()

    async def _run_in_pool(self, pool: ThreadPoolExecutor, engine: Engine, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a transaction on a thread of the pool. Raises `StorageFault` if the store is closing."""
        try:
            future = pool.submit(self._run_transaction, engine, work)
        except RuntimeError:
            raise StorageFault("The controller is shutting down.", "Try again after the controller restarts.") from None
        return await asyncio.wrap_future(future)

    def _run_transaction(self, engine: Engine, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a transaction, and refresh the in-memory nodes after a write."""
        with translate_database_errors(self._data_dir), Session(engine) as session, session.begin():
            result = work(SqlRepositories(session, self._cipher, self._table_cache))
            if engine is self._engines.read_only or self._lock is None:
                return result
            nodes = SqlNodes(session, TableCacheView(session, self._table_cache)).get_all_by_id()
        self._nodes = nodes
        return result


def _lock_data_dir(data_dir: Path, cleanup: ExitStack) -> DataDirLock:
    lock = DataDirLock(data_dir)
    cleanup.callback(lock.release)
    return lock


def _create_engines(data_dir: Path, cleanup: ExitStack) -> _Engines:
    path = data_dir / DATABASE_FILE
    engines = _Engines(create_write_engine(path, "FULL"), create_write_engine(path, "NORMAL"), create_read_engine(path))
    cleanup.callback(engines.dispose)
    return engines


def _build_store(
    data_dir: Path, engines: _Engines, cipher: ValueCipher, lock: DataDirLock | None, cleanup: ExitStack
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


def _migrate_with_backup(data_dir: Path, engine: Engine) -> None:
    """Migrate an outdated database, and back it up first unless it is empty."""
    with engine.connect() as connection:
        revision = migrate.read_schema_revision(connection)
    if revision == migrate.HEAD_REVISION:
        return
    if revision:
        backup.write_backup(data_dir, data_dir / backup.BACKUP_DIR / f"before-{migrate.HEAD_REVISION}.db")
    with engine.begin() as connection:
        migrate.upgrade_schema(connection)


def _require_current_schema(engine: Engine) -> None:
    """Raise `Refused` unless the database has this release's schema."""
    with engine.connect() as connection:
        if migrate.read_schema_revision(connection) != migrate.HEAD_REVISION:
            raise Refused(
                "The database schema is from a different Fairlead version.",
                "Run `fairlead-controller serve` once to migrate the database to this version, then try again.",
            )
