"""A connected PostgreSQL database, before it is migrated and unlocked with the encryption key."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from fairlead_controller.store.postgres import inspection
from fairlead_controller.store.postgres.connections import create_read_engine
from fairlead_controller.store.postgres.errors import translate_postgres_errors
from fairlead_controller.store.postgres.url import read_url_file
from fairlead_controller.store.postgres.writer import Writer
from fairlead_controller.store.sqlite.engine import READER_COUNT
from fairlead_controller.store.transfer.export import export_database
from fairlead_wire.errors import Refused

COMMAND_TIMEOUT_SECONDS = 60.0
"""How long a command other than `serve` waits for a response from PostgreSQL."""
LOCK_POLL_SECONDS = 0.2
# PostgreSQL needs a moment to release the lock of a controller that has just exited or whose session was terminated.
_LOCK_ATTEMPTS = 5


class PostgresDatabase:
    """The writing connection and the read-only connections to one PostgreSQL server.

    Raises `Missing` or `Invalid` for a bad URL file, `StorageFault` if PostgreSQL is unreachable, and `Refused` if the
    server is unsuitable.
    """

    def __init__(self, url_file: Path) -> None:
        self.url_file = url_file
        self.writer = Writer(read_url_file(url_file))
        self.write_engine = self.writer.engine
        self.read_engine = create_read_engine(self.writer.server_url, READER_COUNT)

    def lock_exclusively(self) -> None:
        """Acquire the leader lock for a command. Raises `Refused` while a controller is running."""
        for _ in range(_LOCK_ATTEMPTS):
            if self.writer.try_leader_lock():
                return
            time.sleep(LOCK_POLL_SECONDS)
        raise Refused(
            f"The PostgreSQL database in {self.url_file} is in use. {self.writer.describe_leader_lock()}",
            "Stop all controllers, starting with the standbys, and try again.",
        )

    def list_tables(self) -> list[str]:
        """Return the sorted names of the tables, except those with which controllers coordinate."""
        with self.read_engine.connect() as connection:
            return inspection.list_tables(connection)

    def has_rows(self, table: str) -> bool:
        """Return whether a table exists and is not empty."""
        with self.read_engine.connect() as connection:
            return inspection.has_rows(connection, table)

    def copy_to_file(self, target: Path) -> None:
        """Write a consistent copy of the database, in SQLite's format, to an empty file."""
        engine = create_read_engine(self.writer.server_url, 1, statement_timeout="1h")
        try:
            with translate_postgres_errors(), engine.connect() as connection:
                export_database(connection, target)
        finally:
            engine.dispose()

    def close(self) -> None:
        """Release the locks and close all connections."""
        self.writer.close()
        self.read_engine.dispose()


@contextmanager
def use_database(url_file: Path, exclusive: bool) -> Iterator[PostgresDatabase]:
    """Connect for the duration of the block, and translate its errors. With `exclusive`, hold the leader lock."""
    with translate_postgres_errors(), closing(PostgresDatabase(url_file)) as database:
        if exclusive:
            database.lock_exclusively()
        database.writer.set_lease_duration(COMMAND_TIMEOUT_SECONDS)
        yield database
