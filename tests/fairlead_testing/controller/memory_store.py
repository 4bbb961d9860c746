"""An in-memory store that uses the real repositories without threads or files."""

from __future__ import annotations

import atexit
import hashlib
import itertools
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import TypeVar

from sqlalchemy import Engine, event
from sqlmodel import Session

from fairlead_controller.model.node import Node
from fairlead_controller.store.encryption import KEY_BYTES, ValueCipher
from fairlead_controller.store.repositories.transaction import Repositories
from fairlead_controller.store.sqlite.engine import create_memory_engine
from fairlead_controller.store.sqlite.errors import translate_database_errors
from fairlead_controller.store.table_cache import TableCache
from fairlead_controller.store.tables import Row

T = TypeVar("T")


def create_deterministic_random() -> Callable[[int], bytes]:
    """Return a source of pseudo-random bytes that yields the same sequence in every run."""
    count = itertools.count()
    return lambda size: hashlib.shake_128(str(next(count)).encode()).digest(size)


@contextmanager
def record_sql() -> Iterator[list[str]]:
    """Collect the SQL statements that any store executes inside the block."""
    executed: list[str] = []

    def record_statement(_connection: object, _cursor: object, statement: str, *_rest: object) -> None:
        executed.append(statement)

    event.listen(Engine, "before_cursor_execute", record_statement)
    try:
        yield executed
    finally:
        event.remove(Engine, "before_cursor_execute", record_statement)


@cache
def _template_engine() -> Engine:
    """Return an engine whose database has the schema and no rows."""
    engine = create_memory_engine()
    engine.update_execution_options(compiled_cache={})
    Row.metadata.create_all(engine)
    atexit.register(engine.dispose)
    return engine


def _new_engine() -> Engine:
    """Return an engine with its own empty database that shares compiled SQL statements with all others.

    Compiling the statements again for every store takes a large part of a short test. SQLAlchemy's cache key includes
    the dialect object, so the engines must share that too.
    """
    engine, template = create_memory_engine(), _template_engine()
    engine.dialect = template.dialect
    engine.update_execution_options(**template.get_execution_options())
    return engine


class MemoryStore:
    """An in-memory implementation of `Store`.

    It starts as a copy of `content`, if given, which must use the same key.
    """

    def __init__(self, sealer: ValueCipher | None = None, content: sqlite3.Connection | None = None) -> None:
        self._engine = _new_engine()
        # Since Python 3.13, collecting an open connection emits a warning, which fails whichever test is running.
        weakref.finalize(self, self._engine.dispose)
        self._sealer = sealer or ValueCipher(bytes(KEY_BYTES), create_deterministic_random())
        self._mirrors = TableCache()
        self._lock = threading.RLock()  # a test may prepare data while the server runs on another thread
        (content or _template_engine().raw_connection().driver_connection).backup(self._connection)

    @property
    def _connection(self) -> sqlite3.Connection:
        connection = self._engine.raw_connection().driver_connection
        assert isinstance(connection, sqlite3.Connection)
        return connection

    def now(self, work: Callable[[Repositories], T]) -> T:
        """Run a write transaction synchronously, for test setup."""
        with self._lock, translate_database_errors("memory"), Session(self._engine) as session, session.begin():
            return work(Repositories(session, self._sealer, self._mirrors))

    def clear_cache(self) -> None:
        """Discard the cached tables, as a restart does."""
        self._mirrors = TableCache()

    def clone(self) -> MemoryStore:
        """Return an independent copy of the store, to serve as a backup."""
        return MemoryStore(self._sealer, self._connection)

    async def read(self, work: Callable[[Repositories], T]) -> T:
        return self.now(work)

    async def get_node(self, node_id: str) -> Node | None:
        return await self.read(lambda repositories: repositories.nodes.get(node_id))

    async def write(self, work: Callable[[Repositories], T]) -> T:
        return self.now(work)

    async def write_relaxed(self, work: Callable[[Repositories], T]) -> T:
        return self.now(work)

    async def compact(self) -> None:
        """Do nothing, because the store has no file."""

    async def close(self) -> None:
        self._engine.dispose()
