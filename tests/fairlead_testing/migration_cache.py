"""Runs the migrations of an empty SQLite database once per process, and copies the result to later databases."""

from __future__ import annotations

from functools import cache

from sqlalchemy import Connection, inspect

from fairlead_controller.store.migrate import upgrade_schema
from fairlead_controller.store.sqlite.engine import create_memory_engine


def upgrade_schema_from_cache(connection: Connection, revision: str = "head") -> None:
    """Replace `upgrade_schema`. Existing databases, older revisions and PostgreSQL still run every migration."""
    if revision != "head" or connection.dialect.name != "sqlite" or inspect(connection).get_table_names():
        upgrade_schema(connection, revision)
        return
    for statement in _dump_migrated_database():
        connection.exec_driver_sql(statement)


@cache
def _dump_migrated_database() -> list[str]:
    engine = create_memory_engine()
    with engine.begin() as connection:
        upgrade_schema(connection)
        statements = list(connection.connection.iterdump())
    engine.dispose()
    return [statement for statement in statements if not statement.startswith(("BEGIN", "COMMIT"))]
