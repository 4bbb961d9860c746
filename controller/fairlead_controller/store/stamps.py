"""Reads and writes the stamp, a number that identifies the version of the cached tables.

The stamp is transactional, like any row. SQLite stores it in the file header, and PostgreSQL in a table with one row.
"""

from __future__ import annotations

from sqlalchemy import Connection

STAMP_LIMIT = 2**31


def read_stamp(connection: Connection) -> int:
    """Return the stamp that the current transaction sees, which is below `STAMP_LIMIT`."""
    is_sqlite = connection.dialect.name == "sqlite"
    statement = "PRAGMA user_version" if is_sqlite else "SELECT stamp FROM fairlead_stamp"
    return int(connection.exec_driver_sql(statement).scalar_one())


def write_stamp(connection: Connection, stamp: int) -> None:
    """Set the stamp in the current transaction."""
    if connection.dialect.name == "sqlite":
        connection.exec_driver_sql(f"PRAGMA user_version={stamp:d}")
    else:
        connection.exec_driver_sql("UPDATE fairlead_stamp SET stamp = %s", (stamp,))
