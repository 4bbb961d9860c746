"""The part of the store that SQLite and PostgreSQL share, with one writer thread and a few reader threads.

A transaction is a plain function that runs on a thread from start to end. It cannot await, so it never stays open
during a network call, and the database driver never blocks the event loop. Writes run one at a time, in the order of
submission. A check and the write that depends on it therefore need no other lock if they are in the same function.
Reads run concurrently with the writer, so the result of a read can be outdated when its caller resumes.

Canceling a caller removes its transaction from the queue, but does not stop one that has started. A canceled write may
therefore have been committed. Code that must act after a commit shields both steps, as `api.mutations.commit_change`
does. `close` waits for the submitted transactions, and later ones fail with `StorageFault`.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal, TypeVar

from sqlalchemy import Connection, Engine
from sqlmodel import Session

from fairlead_controller.model.node import Node
from fairlead_controller.store import key_binding, migrate
from fairlead_controller.store.encryption import BackupKey, ValueCipher
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.repositories.nodes import SqlNodes
from fairlead_controller.store.repositories.transaction import Repositories
from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite.engine import READER_COUNT
from fairlead_controller.store.sqlite.process_lock import DataDirLock
from fairlead_controller.store.sqlite.rollback_copies import prune_rollback_copies
from fairlead_controller.store.table_cache import TableCache, TableCacheView
from fairlead_controller.store.write_priority import take_priority
from fairlead_wire.errors import Refused

T = TypeVar("T")


@dataclass(frozen=True)
class DatabaseStatus:
    """The kind, version and size of the database, and the state of its replication.

    `replica_count` is the number of connected streaming replicas. `is_synchronous` is whether every commit waits for a
    replica.
    """

    kind: Literal["sqlite", "postgresql"]
    version: str
    size_bytes: int
    replica_count: int = 0
    is_synchronous: bool = False


@dataclass(frozen=True)
class Engines:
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


class SqlStore(ABC):
    """An open database. Implements `port.Store`. The functions in `opening` create instances.

    `lock` is the data directory's lock if this is the only process that changes nodes, and None otherwise.
    """

    def __init__(self, data_dir: Path, engines: Engines, cipher: ValueCipher, lock: DataDirLock | None) -> None:
        self._data_dir = data_dir
        self._engines = engines
        self._cipher = cipher
        self._lock = lock
        self._table_cache = TableCache()
        self._nodes: Mapping[str, Node] = {}
        self._write_pool = ThreadPoolExecutor(1, "store-write")
        self._read_pool = ThreadPoolExecutor(READER_COUNT, "store-read")

    async def read(self, work: Callable[[Repositories], T]) -> T:
        return await _run_in_pool(self._read_pool, partial(self._run_read, work))

    async def get_node(self, node_id: str) -> Node | None:
        """Return a node as of the latest commit, usually from memory.

        This is safe because only the process that opened the database exclusively changes nodes.
        """
        return self._nodes.get(node_id) or await self.read(lambda repositories: repositories.nodes.get(node_id))

    async def write(self, work: Callable[[Repositories], T]) -> T:
        return await _run_in_pool(self._write_pool, partial(self._run_write, self._engines.durable, work))

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a cheaper write transaction that a power failure may lose."""
        return await _run_in_pool(self._write_pool, partial(self._run_write, self._engines.relaxed, work))

    async def compact(self) -> None:
        with self._translate_errors():
            await _run_in_pool(self._write_pool, self._compact_blocking)

    def has_lease(self) -> bool:
        """Return whether this process may still act as the leader. This does no I/O, and False is final."""
        return True

    async def read_status(self) -> DatabaseStatus:
        """Return the database's version, size and replication state. Raises `StorageFault`."""

        def query() -> DatabaseStatus:
            with self._translate_errors(), self._engines.read_only.connect() as connection:
                return self._query_status(connection)

        return await _run_in_pool(self._read_pool, query)

    @abstractmethod
    def copy_to_file(self, target: Path) -> None:
        """Write a consistent copy of the database, in SQLite's format, to an empty file. This call blocks."""

    async def backup_if_due(self, now: float) -> Path | None:
        """Expire old copies, and create today's backup. Return its path, or None if it exists.

        Raises `StorageFault`.
        """
        await asyncio.to_thread(prune_rollback_copies, self._data_dir, now)
        return await asyncio.to_thread(backup.backup_if_due, self._data_dir, now, self.copy_to_file)

    async def read_backup_key(self) -> BackupKey:
        """Return the key that encrypts snapshots and backups outside the database."""
        with self._translate_errors():
            return self._cipher.derive_backup_key(
                await asyncio.to_thread(key_binding.read_salt, self._engines.read_only)
            )

    async def close(self) -> None:
        """Wait for the submitted transactions, then close the database and release its locks."""
        await asyncio.to_thread(self._close_blocking)

    @abstractmethod
    def _translate_errors(self) -> AbstractContextManager[None]:
        """Convert the database driver's exceptions in the block to a `FairleadError`."""

    @abstractmethod
    def _query_status(self, connection: Connection) -> DatabaseStatus: ...

    @abstractmethod
    def _compact_blocking(self) -> None: ...

    def _disconnect(self) -> None:
        self._engines.dispose()

    def _close_blocking(self) -> None:
        """Wait for the worker threads, then close the engines and release the lock."""
        self._write_pool.shutdown()
        self._read_pool.shutdown()
        self._disconnect()
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def _run_read(self, work: Callable[[Repositories], T]) -> T:
        return self._run_transaction(self._engines.read_only, work)

    def _run_write(self, engine: Engine, work: Callable[[Repositories], T]) -> T:
        with take_priority():
            return self._run_transaction(engine, work)

    def _run_transaction(self, engine: Engine, work: Callable[[Repositories], T]) -> T:
        """Run `work` in a transaction, and refresh the in-memory nodes after a write."""
        with self._translate_errors(), Session(engine) as session, session.begin():
            result = work(Repositories(session, self._cipher, self._table_cache))
            if engine is self._engines.read_only or self._lock is None:
                return result
            nodes = SqlNodes(session, TableCacheView(session, self._table_cache)).get_all_by_id()
        self._nodes = nodes
        return result


async def _run_in_pool(pool: ThreadPoolExecutor, function: Callable[[], T]) -> T:
    """Run a function on a thread of the pool. Raises `StorageFault` if the store is closing."""
    try:
        future = pool.submit(function)
    except RuntimeError:
        raise StorageFault("The controller is shutting down.", "Try again after the controller restarts.") from None
    return await asyncio.wrap_future(future)


def migrate_with_backup(data_dir: Path, engine: Engine, copy: Callable[[Path], None] | None = None) -> None:
    """Migrate an outdated database, and back it up first unless it is empty.

    `copy` writes the backup's content. The default copies the SQLite database in the data directory.
    """
    with engine.connect() as connection:
        revision = migrate.read_schema_revision(connection)
    if revision == migrate.HEAD_REVISION:
        return
    if revision:
        backup.write_backup(data_dir, data_dir / backup.BACKUP_DIR / f"before-{migrate.HEAD_REVISION}.db", copy)
    with engine.begin() as connection:
        migrate.upgrade_schema(connection)


def require_current_schema(engine: Engine) -> None:
    """Raise `Refused` unless the database has this release's schema."""
    with engine.connect() as connection:
        if migrate.read_schema_revision(connection) != migrate.HEAD_REVISION:
            raise Refused(
                "The database schema is from a different Fairlead version.",
                "Run `fairlead-controller serve` once to migrate the database to this version, then try again.",
            )
