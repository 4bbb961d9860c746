"""Selects the database of in-process controllers. FAIRLEAD_TEST_DATABASE=postgres runs the API tests on PostgreSQL."""

from __future__ import annotations

import os

from fairlead_testing.controller.memory_store import MemoryStore


def create_test_store() -> MemoryStore:
    """Return an empty store in memory, or in PostgreSQL if the environment requests it."""
    database = os.environ.get("FAIRLEAD_TEST_DATABASE") or "sqlite"
    if database == "sqlite":
        return MemoryStore()
    assert database == "postgres", "FAIRLEAD_TEST_DATABASE must be sqlite or postgres."
    from fairlead_testing.controller.inline_postgres_store import InlinePostgresStore

    return InlinePostgresStore()
