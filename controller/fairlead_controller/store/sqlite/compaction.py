"""Shrinks the database file. SQLite reuses the pages of deleted rows, but does not return them to the file system."""

from __future__ import annotations

import sqlite3
from contextlib import closing

from sqlalchemy import Engine
from sqlalchemy.exc import DBAPIError

MIN_FREE_BYTES = 4 * 1024**2
_SELECT_SIZES = """
SELECT page_count * page_size, freelist_count * page_size
FROM pragma_page_count, pragma_freelist_count, pragma_page_size
"""


def compact_if_sparse(engine: Engine) -> None:
    """Rewrite the database if most of its file is unused. Raises SQLAlchemy's errors."""
    # VACUUM cannot run in a transaction. A raw connection starts none, and still has the engine's write lock.
    with closing(engine.raw_connection()) as connection, closing(connection.cursor()) as cursor:
        try:
            cursor.execute(_SELECT_SIZES)
            [(total_bytes, free_bytes)] = cursor.fetchall()
            if free_bytes > max(MIN_FREE_BYTES, total_bytes / 2):
                cursor.execute("VACUUM")
                cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.Error as error:
            raise DBAPIError("VACUUM", None, error) from error
