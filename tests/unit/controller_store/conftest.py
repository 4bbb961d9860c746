"""Fixtures that run each store test against SQLite, PostgreSQL and the in-memory store of other tests."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.opening import DatabaseLocation, create_store
from fairlead_controller.store.port import Store
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.postgres import postgres_server, url_file  # noqa: F401

POSTGRES = pytest.param("postgres", marks=pytest.mark.external)


@pytest.fixture
def key(tmp_path: Path) -> KeySource:
    path = tmp_path / "key" / "seal.key"
    ensure_key_file(path, os.urandom)
    return KeySource(KeyKind.FILE, str(path))


@pytest.fixture
def data(tmp_path: Path) -> Path:
    data_dir = tmp_path / "data"
    data_dir.mkdir()
    return data_dir


@pytest.fixture(params=["file", POSTGRES])
def location(request: pytest.FixtureRequest, data: Path) -> DatabaseLocation:
    """The location of an empty database of each kind."""
    return _locate_empty_database(request, data)


@pytest.fixture(params=["file", "memory", POSTGRES])
async def store(request: pytest.FixtureRequest, data: Path, key: KeySource) -> AsyncIterator[Store]:
    is_memory = request.param == "memory"
    instance: Store = MemoryStore() if is_memory else create_store(_locate_empty_database(request, data), key)
    yield instance
    await instance.close()


def _locate_empty_database(request: pytest.FixtureRequest, data: Path) -> DatabaseLocation:
    return DatabaseLocation(data, request.getfixturevalue("url_file") if request.param == "postgres" else None)
