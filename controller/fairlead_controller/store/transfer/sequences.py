"""Reads and sets the counters of generated IDs.

A counter can be higher than every stored ID after rows were deleted. It must not go back, because watchers request the
events after an ID.
"""

from __future__ import annotations

import sqlite3

from sqlalchemy import Connection, Table, func, select


def read_last_id(connection: Connection, table: Table) -> int:
    """Return the last ID that PostgreSQL generated for a table, or 0."""
    if not (sequence := _find_sequence(connection, table)):
        return 0
    query = f"SELECT CASE WHEN is_called THEN last_value ELSE last_value - 1 END FROM {sequence}"  # noqa: S608
    return int(connection.exec_driver_sql(query).scalar_one())


def restart_sequence(connection: Connection, table: Table, last_id: int) -> None:
    """Make PostgreSQL generate IDs above `last_id` and above all of a table's rows."""
    if sequence := _find_sequence(connection, table):
        highest = connection.execute(select(func.max(*table.primary_key))).scalar() or 0
        # Unlike `setval`, this statement is rolled back with its transaction.
        connection.exec_driver_sql(f"ALTER SEQUENCE {sequence} RESTART WITH {max(highest, last_id) + 1:d}")


def read_last_sqlite_id(connection: sqlite3.Connection, table: str) -> int:
    """Return the last ID that SQLite generated for a table with AUTOINCREMENT, or 0."""
    row = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = ?", (table,)).fetchone()
    return int(row[0]) if row else 0


def write_last_sqlite_id(connection: sqlite3.Connection, table: str, last_id: int) -> None:
    """Make SQLite generate IDs above `last_id`, if the table uses AUTOINCREMENT."""
    query = "SELECT 1 FROM sqlite_master WHERE name = ? AND sql LIKE '%AUTOINCREMENT%'"
    if connection.execute(query, (table,)).fetchone() and last_id > read_last_sqlite_id(connection, table):
        connection.execute("DELETE FROM sqlite_sequence WHERE name = ?", (table,))
        connection.execute("INSERT INTO sqlite_sequence VALUES (?, ?)", (table, last_id))


def _find_sequence(connection: Connection, table: Table) -> str:
    """Return the quoted name of the sequence that generates a table's primary key, or an empty string."""
    if len(table.primary_key) != 1:
        return ""
    [column] = table.primary_key
    return connection.execute(select(func.pg_get_serial_sequence(f'"{table.name}"', column.name))).scalar() or ""
