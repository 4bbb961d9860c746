"""Converts rows from SQLite, which accepts any text, to rows that PostgreSQL accepts. No I/O."""

from __future__ import annotations

from functools import cache
from typing import Any

from sqlalchemy import Table

from fairlead_controller.store.repositories.packed_audit_lines import pack_line
from fairlead_controller.store.tables import AuditRow, ObservationRow
from fairlead_wire.security.audit_chain import AuditLine
from fairlead_wire.util.storable_text import clean_key, clean_text


def convert_row(table: Table, row: dict[str, Any]) -> dict[str, Any] | None:
    """Return a row without NUL characters and overlong index keys, or None to omit the row."""
    if table.name == AuditRow.__tablename__:
        return dict(vars(pack_line(AuditLine(**row))))
    indexed = _list_indexed_columns(table)
    cleaned = {
        name: (clean_key if name in indexed else clean_text)(value) if isinstance(value, str) else value
        for name, value in row.items()
    }
    # A cleaned name could equal another row's. The agent reports its observations again when it connects.
    if table.name == ObservationRow.__tablename__ and cleaned["name"] != row["name"]:
        return None
    return cleaned


@cache
def _list_indexed_columns(table: Table) -> frozenset[str]:
    """Return the names of the columns in any index, primary key, unique constraint or foreign key."""
    keys: list[Any] = [*table.indexes, *table.constraints]
    return frozenset(column.name for key in keys for column in key.columns)
