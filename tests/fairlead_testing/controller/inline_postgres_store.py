"""A replacement for `MemoryStore` that keeps its rows in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import TypeVar

from psycopg.conninfo import conninfo_to_dict
from sqlmodel import Session

from fairlead_controller.store import migrate
from fairlead_controller.store.postgres.errors import translate_postgres_errors
from fairlead_controller.store.postgres.url import DatabaseUrl
from fairlead_controller.store.postgres.writer import Writer
from fairlead_controller.store.repositories.transaction import Repositories
from fairlead_controller.store.tables import Row
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.postgres import TIMEOUT_SECONDS, get_shared_server

T = TypeVar("T")


class InlinePostgresStore(MemoryStore):
    """Runs transactions in the calling thread, on a new database of the shared server. A clone is in memory."""

    def __init__(self) -> None:
        super().__init__()
        self._database = get_shared_server().create_database(template=create_template())
        self._writer = _connect(self._database)

    def now(self, work: Callable[[Repositories], T]) -> T:
        with translate_postgres_errors(), Session(self._writer.engine) as session, session.begin():
            return work(Repositories(session, self._sealer, self._mirrors))

    def clone(self) -> MemoryStore:
        copy = MemoryStore(self._sealer)
        with self._writer.engine.begin() as source, copy._engine.begin() as target:
            for table in Row.metadata.sorted_tables:
                if rows := source.execute(table.select()).mappings().all():
                    target.execute(table.insert(), rows)
        return copy

    async def close(self) -> None:
        await super().close()
        self._writer.close()
        get_shared_server().execute(f"DROP DATABASE IF EXISTS {self._database} WITH (FORCE)")


@cache
def create_template() -> str:
    """Return the name of a database that has the schema and no rows."""
    database = get_shared_server().create_database()
    with closing(_connect(database)) as writer:
        assert writer.try_leader_lock()
        with writer.engine.begin() as connection:
            migrate.upgrade_schema(connection)
    return database


def _connect(database: str) -> Writer:
    parameters = conninfo_to_dict(get_shared_server().format_url(database))
    writer = Writer(DatabaseUrl(Path("database.url"), {name: str(value) for name, value in parameters.items()}))
    writer.set_lease_duration(TIMEOUT_SECONDS)
    return writer
