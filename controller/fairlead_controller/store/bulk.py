"""Writes many rows with one SQL statement, on SQLite and PostgreSQL.

A driver's `executemany` still runs one statement per row. PostgreSQL then executes each separately. With SQLite, the
writer thread releases the interpreter lock for each row, and must wait to get it back while the event loop is busy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import chain
from typing import Any

from sqlalchemy import Boolean, Connection, CursorResult, Float, Integer, LargeBinary, Table

from fairlead_controller.store.tables import Row

MAX_SQLITE_ROWS = 1024
"""SQLite allows 32,766 parameters in a statement, so a larger batch is split."""
_ARRAY_TYPES = ((Boolean, "boolean"), (Integer, "bigint"), (Float, "float8"), (LargeBinary, "bytea"))
_FLOAT_TYPE = "float8"

Values = Sequence[Any]
"""The values of one row, in the order of `BulkInsert.columns`."""


@dataclass(frozen=True)
class BulkInsert:
    """A statement that inserts any number of rows into the table of `row_type`.

    With `update_columns`, a row whose primary key exists has these columns updated instead. The rows of one call must
    have different primary keys.
    """

    row_type: type[Row]
    columns: tuple[str, ...]
    update_columns: tuple[str, ...] = ()

    def execute(self, connection: Connection, rows: Sequence[Values]) -> None:
        """Insert or update the rows."""
        if connection.dialect.name == "sqlite":
            for chunk in _split_rows(rows):
                self._execute_on_sqlite(connection, chunk)
        elif rows:
            self._execute_on_postgres(connection, rows)

    def execute_returning_ids(self, connection: Connection, rows: Sequence[Values]) -> list[int]:
        """Insert rows into a table with a generated `id` column, and return their IDs, which increase."""
        if connection.dialect.name != "sqlite":
            return sorted(self._execute_on_postgres(connection, rows, " RETURNING id").scalars()) if rows else []
        ids: list[int] = []
        for chunk in _split_rows(rows):
            # SQLite has one writer at a time, so the IDs of one statement are consecutive.
            last_id = self._execute_on_sqlite(connection, chunk).lastrowid
            ids += range(last_id - len(chunk) + 1, last_id + 1)
        return ids

    def _execute_on_sqlite(self, connection: Connection, rows: Sequence[Values]) -> CursorResult[Any]:
        """Insert a VALUES list that is padded to a power of two, so that few statements are compiled and cached."""
        size = 1 << (len(rows) - 1).bit_length()
        parameters = (*chain.from_iterable(rows), *(0,) * (len(self.columns) * (size - len(rows))), len(rows))
        return connection.exec_driver_sql(_build_sqlite_statement(self, size), parameters)

    def _execute_on_postgres(
        self, connection: Connection, rows: Sequence[Values], suffix: str = ""
    ) -> CursorResult[Any]:
        """Insert from one array per column. The driver requires all items of an array to have the same type."""
        arrays = tuple(
            list(map(float, values) if array_type == _FLOAT_TYPE else values)
            for array_type, values in zip(_list_array_types(self), zip(*rows, strict=True), strict=True)
        )
        return connection.exec_driver_sql(_build_postgres_statement(self) + suffix, arrays)


def _split_rows(rows: Sequence[Values]) -> Iterator[Sequence[Values]]:
    return (rows[first : first + MAX_SQLITE_ROWS] for first in range(0, len(rows), MAX_SQLITE_ROWS))


def _get_table(insert: BulkInsert) -> Table:
    return Row.metadata.tables[str(insert.row_type.__tablename__)]


@cache
def _list_array_types(insert: BulkInsert) -> tuple[str, ...]:
    """Return the PostgreSQL type in which each column's values are sent."""
    column_types = (_get_table(insert).columns[name].type for name in insert.columns)
    return tuple(
        next((name for kind, name in _ARRAY_TYPES if isinstance(column_type, kind)), "text")
        for column_type in column_types
    )


@cache
def _build_sqlite_statement(insert: BulkInsert, size: int) -> str:
    row = f"({','.join('?' * len(insert.columns))})"
    return _build_statement(insert, f"(VALUES {','.join([row] * size)}) LIMIT ?")


@cache
def _build_postgres_statement(insert: BulkInsert) -> str:
    return _build_statement(insert, f"unnest({', '.join(f'%b::{name}[]' for name in _list_array_types(insert))})")


def _build_statement(insert: BulkInsert, source: str) -> str:
    """Return the SQL that inserts all rows of `source`. All names come from the table definitions."""
    table = _get_table(insert)
    statement = f'INSERT INTO "{table.name}" ({_join_names(insert.columns)}) SELECT * FROM {source}'  # noqa: S608
    if not insert.update_columns:
        return statement
    updates = ", ".join(f'"{name}" = excluded."{name}"' for name in insert.update_columns)
    return f"{statement} ON CONFLICT ({_join_names(table.primary_key.columns.keys())}) DO UPDATE SET {updates}"


def _join_names(columns: Sequence[str]) -> str:
    return ", ".join(f'"{name}"' for name in columns)
