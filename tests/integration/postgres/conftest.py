"""Fixtures for the tests of the PostgreSQL store."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from fairlead_testing.controller.standbys.candidates import Candidates
from fairlead_testing.postgres import PostgresServer, postgres_server, run_postgres, url_file  # noqa: F401


@pytest.fixture
async def candidates(tmp_path: Path) -> AsyncIterator[Candidates]:
    instance = Candidates(tmp_path)
    yield instance
    await instance.close()


@pytest.fixture
def primary() -> Iterator[PostgresServer]:
    """A server that the test may stop."""
    with run_postgres() as server:
        yield server
