"""The base class of the SQL repositories, and converters for JSON columns."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, fields
from functools import cache
from importlib import import_module
from itertools import islice
from typing import Any, TypeVar, cast

from sqlalchemy import ColumnElement, bindparam, delete, select
from sqlmodel import Session

from fairlead_controller.store.tables import Row
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import to_canonical_json

R = TypeVar("R", bound=Row)
Pairs = tuple[tuple[str, str], ...]
PRUNE_BATCH_ROWS = 5000
"""Old rows are deleted in batches, because PostgreSQL cancels a statement of the leader after 5 seconds."""
_FACT_NAMES = frozenset(field.name for field in fields(Facts))


class Repository:
    """The base class for access to the rows of one aggregate within one transaction."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def _read_rows(self, row_type: type[R], order: tuple[str, ...] = (), /, **values: object) -> Sequence[R]:
        """Return the rows with these column values, sorted by the columns in `order`. "-name" sorts descending.

        This bypasses the ORM, which takes most of the time of a small query. The results are read-only, and have the
        columns of `row_type` but not its methods.
        """
        statement = _build_select(str(row_type.__tablename__), tuple(values), order)
        return cast("Sequence[R]", self._session.connection().execute(statement, values).all())

    def _read_row(self, row_type: type[R], /, **key: object) -> R | None:
        """Return the row with a unique key, or None. The row is read-only, as in `_read_rows`."""
        return next(iter(self._read_rows(row_type, **key)), None)

    def _put_row(self, row: Row) -> None:
        """Insert or replace a row, and flush immediately so that errors are raised here."""
        self._session.merge(row)
        self._session.flush()

    def _delete_by_id(self, row_type: type[R], ids: Iterable[str]) -> None:
        """Delete any number of rows by their `id` column."""
        table = Row.metadata.tables[str(row_type.__tablename__)]
        remaining = iter(ids)
        while batch := list(islice(remaining, PRUNE_BATCH_ROWS)):
            self._session.connection().execute(delete(table).where(table.c.id.in_(batch)))

    def _delete_matching(self, row_type: type[R], *conditions: ColumnElement[bool]) -> int:
        """Delete the rows that meet all conditions from a table with an `id` column, and return their number."""
        table = Row.metadata.tables[str(row_type.__tablename__)]
        batch = select(table.c.id).where(*conditions).limit(PRUNE_BATCH_ROWS)
        total = 0
        while count := self._session.connection().execute(delete(table).where(table.c.id.in_(batch))).rowcount:
            total += count
        return total

    def _prune_log(self, row_type: type[R], before: float, max_count: int, can_expire: ColumnElement[bool]) -> int:
        """Delete a log table's rows from before that time or beyond the newest `max_count`, and return their number."""
        columns = Row.metadata.tables[str(row_type.__tablename__)].c
        count = self._delete_matching(row_type, columns.at < before, can_expire)
        newest_excess = select(columns.id).order_by(columns.id.desc()).offset(max_count).limit(1)
        if excess_id := self._session.connection().execute(newest_excess).scalar():
            count += self._delete_matching(row_type, columns.id <= excess_id, can_expire)
        return count

    def _upsert_rows(
        self, row_type: type[R], rows: Iterable[Mapping[str, Any]], update_columns: tuple[str, ...]
    ) -> None:
        """Insert or update rows in the table of `row_type`.

        If a row with the same primary key exists, update only its `update_columns`.
        """
        values = [dict(row) for row in rows]
        if not values:
            return
        statement = _build_upsert(self._session.get_bind().dialect.name, str(row_type.__tablename__), update_columns)
        self._session.connection().execute(statement, values)


@cache
def _build_select(table_name: str, columns: tuple[str, ...], order: tuple[str, ...]) -> Any:
    """Build a query that compares each of `columns` with a parameter of the same name."""
    table = Row.metadata.tables[table_name]
    query = select(table).where(*(table.c[name] == bindparam(name) for name in columns))
    return query.order_by(*(table.c[name[1:]].desc() if name.startswith("-") else table.c[name] for name in order))


@cache
def _build_upsert(dialect: str, table_name: str, update_columns: tuple[str, ...]) -> Any:
    """Build an upsert statement. It is cached because building costs several times as much as executing."""
    table = Row.metadata.tables[table_name]
    insert = import_module(f"sqlalchemy.dialects.{dialect}").insert(table)  # an unused dialect would take 3 MiB
    replaced = {name: insert.excluded[name] for name in update_columns}
    return insert.on_conflict_do_update(index_elements=list(table.primary_key), set_=replaced)


def pairs_to_json(pairs: Pairs) -> str:
    """Serialize name-value pairs, such as labels, to canonical JSON."""
    return to_canonical_json(list(pairs))


def pairs_from_json(text: str) -> Pairs:
    """Parse name-value pairs from JSON."""
    return tuple((str(name), str(value)) for name, value in json.loads(text))


def facts_to_json(facts: Facts, **extra: object) -> str:
    """Serialize host facts to canonical JSON, with the `extra` fields that are not empty."""
    return to_canonical_json(asdict(facts) | {name: value for name, value in extra.items() if value})


def facts_from_json(text: str) -> Facts:
    """Parse host facts that any release stored. Unknown fields are ignored and missing fields get their defaults."""
    stored: dict[str, Any] = {
        name: tuple(value) if isinstance(value, list) else value
        for name, value in json.loads(text).items()
        if name in _FACT_NAMES
    }
    return Facts(**stored)
