"""Creates SQLAlchemy engines whose columns behave on PostgreSQL as they do on SQLite.

Every integer has 64 bits, and text is ordered by code point, as in Python, whatever the database's locale is. Tables
and migrations therefore need no PostgreSQL variants.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import psycopg
from sqlalchemy import Column, Engine, Integer, create_engine
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.postgresql.base import PGTypeCompiler
from sqlalchemy.dialects.postgresql.psycopg import PGCompiler_psycopg, PGDialect_psycopg


class _TypeCompiler(PGTypeCompiler):
    def visit_integer(self, type_: Any, **options: Any) -> str:
        return "BIGINT"

    def visit_string(self, type_: Any, **options: Any) -> str:
        is_column_definition = isinstance(options.get("type_expression"), Column)
        return 'VARCHAR COLLATE "C"' if is_column_definition else "VARCHAR"


class _StatementCompiler(PGCompiler_psycopg):
    def render_bind_cast(self, type_: Any, dbapi_type: Any, sqltext: str) -> str:
        # The driver picks an integer's type by its value. Some catalog functions do not accept BIGINT.
        if isinstance(dbapi_type, Integer):
            return sqltext
        return str(super().render_bind_cast(type_, dbapi_type, sqltext))  # type: ignore[no-untyped-call]


class PortableDialect(PGDialect_psycopg):
    """The psycopg dialect with SQLite's integer width and text order."""

    supports_statement_cache = True
    statement_compiler = _StatementCompiler
    type_compiler_cls = _TypeCompiler


registry.register("postgresql.fairlead", __name__, PortableDialect.__name__)


def build_engine(connect: Callable[[], psycopg.Connection[Any]], connections: int, **options: Any) -> Engine:
    """Create an engine with a pool of the connections that `connect` returns. The engine never sees the URL."""
    return create_engine(
        "postgresql+fairlead://",
        creator=connect,
        pool_size=connections,
        max_overflow=0,
        hide_parameters=True,
        use_native_hstore=False,
        **options,
    )
