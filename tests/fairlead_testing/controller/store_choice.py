"""Selects the database of in-process controllers. FAIRLEAD_TEST_DATABASE=postgres runs the API tests on PostgreSQL."""

from __future__ import annotations

import os

from fairlead_testing.controller.memory_store import MemoryStore


def prepare_test_database() -> None:
    """Start PostgreSQL and create the schema, if the environment requests PostgreSQL."""
    if _is_postgres_requested():
        from fairlead_testing.controller.inline_postgres_store import create_template

        create_template()


def create_test_store() -> MemoryStore:
    """Return an empty store in memory, or in PostgreSQL if the environment requests it."""
    if not _is_postgres_requested():
        return MemoryStore()
    from fairlead_testing.controller.inline_postgres_store import InlinePostgresStore

    return InlinePostgresStore()


def _is_postgres_requested() -> bool:
    database = os.environ.get("FAIRLEAD_TEST_DATABASE") or "sqlite"
    assert database in ("sqlite", "postgres"), "FAIRLEAD_TEST_DATABASE must be sqlite or postgres."
    return database == "postgres"
