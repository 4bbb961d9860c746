"""Revisions share the equal parts of their files, including the revisions that earlier releases stored."""

from __future__ import annotations

import base64
import random
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from sqlalchemy import text

from fairlead_controller.process.daily import run_maintenance
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.opening import DatabaseLocation, create_store
from fairlead_controller.store.port import Repositories, Store
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.planner.world import build_spec
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.task import to_canonical_json

SPEC = build_spec()
VALUES = [base64.b64encode(random.Random(seed).randbytes(1500)).decode() for seed in range(500)]
SELECT_SIZE = "SELECT coalesce(sum(length(sealed)), 0) FROM revision_part"


def build_manifest(*values: str) -> str:
    return to_canonical_json([{"apiVersion": "v1", "data": {"value": value}} for value in values])


def execute(repositories: Repositories, statement: str, **values: object) -> Any:
    result = repositories.clusters._session.connection().execute(text(statement), values)
    return result.scalar() if result.returns_rows else None


async def add_revision(store: Store, files: Mapping[str, str]) -> None:
    await store.write(lambda r: r.clusters.add_revision(SPEC, "", files, 1.0).revision)


async def read_files(store: Store, number: int) -> dict[str, str]:
    return await store.read(lambda r: dict(r.clusters.get(SPEC.name, number).files))


@pytest.mark.parametrize(
    "build_files",
    [
        lambda new: {"all.yaml": build_manifest(*VALUES[:9], new, *VALUES[9:])},
        lambda new: {"all.yaml": build_manifest("".join(VALUES[:250]), new, "".join(VALUES[250:]))},
        lambda new: {"0": new} | {f"{number}.conf": value for number, value in enumerate(VALUES)},
    ],
    ids=["small objects", "large objects", "files"],
)
async def test_small_change_stores_little(build_files: Any) -> None:
    store = MemoryStore()
    revisions = [build_files("x" * 100 * number) for number in range(5)]
    for files in revisions:
        await add_revision(store, files)
    assert 1_000_000 < store.now(partial(execute, statement=SELECT_SIZE)) < 1_200_000
    assert [await read_files(store, number) for number in range(1, 6)] == revisions


async def test_part_is_deleted_with_its_last_revision(store: Store) -> None:
    kept = {"a": build_manifest(*VALUES[:100]), "empty": "", 'ü,"': '\0,"\\ 🙂'}
    await add_revision(store, kept)
    size = await store.read(partial(execute, statement=SELECT_SIZE))
    await add_revision(store, {"a": build_manifest(*VALUES)})
    await add_revision(store, kept)
    await store.write(lambda r: r.clusters.remove_revisions(SPEC.name, [1, 2]))
    assert await store.read(partial(execute, statement=SELECT_SIZE)) == size
    assert await read_files(store, 3) == kept
    await store.write(lambda r: r.clusters.remove(SPEC.name))
    assert await store.read(partial(execute, statement=SELECT_SIZE)) == 0


async def test_deleting_a_cluster_keeps_the_equal_files_of_another(store: Store) -> None:
    other = SPEC.model_copy(update={"metadata": SPEC.metadata.model_copy(update={"name": "other"})})
    await store.write(lambda r: r.clusters.add_revision(other, "", {"a": "b"}, 1.0))
    await add_revision(store, {"a": "b"})
    await store.write(lambda r: r.clusters.remove("other"))
    assert await read_files(store, 1) == {"a": "b"}


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM revision_part",
        "UPDATE revision_part SET sealed = (SELECT max(sealed) FROM revision_part)",
        "UPDATE revision SET sealed_parts = (SELECT sealed_parts FROM revision WHERE number = 2)",
    ],
)
async def test_damaged_revision_is_refused_instead_of_read_with_fewer_objects(statement: str) -> None:
    store = MemoryStore()
    await add_revision(store, {"a": build_manifest(*VALUES[:50])})
    await add_revision(store, {"a": "[]"})
    store.now(partial(execute, statement=statement))
    with pytest.raises(Refused):
        await read_files(store, 1)


def add_released_revision(repositories: Repositories, files: Mapping[str, str]) -> None:
    """Store a revision as 0.3.0 did."""
    number = repositories.clusters.add_revision(SPEC, "", {}, 1.0).revision
    cipher = repositories.clusters._files._cipher
    encrypted = cipher.encrypt(to_canonical_json(files).encode(), f"revision/{SPEC.name}/{number}")
    execute(repositories, "UPDATE revision SET sealed_files = :value WHERE number = :n", value=encrypted, n=number)


async def test_maintenance_shrinks_a_released_database(location: DatabaseLocation, key: KeySource, data: Path) -> None:
    store = create_store(location, key)
    revisions = [{"a": build_manifest(str(number), *VALUES)} for number in range(12)]
    for files in revisions:
        await store.write(partial(add_released_revision, files=files))
    before = (await store.read_status()).size_bytes
    await run_maintenance(store, AsyncMock(), 2e9)
    assert (await store.read_status()).size_bytes < before - 9_000_000
    stored = read_database_files(data)
    assert len(stored) < 3_000_000
    assert VALUES[0][:40].encode() not in stored
    assert [await read_files(store, number) for number in range(1, 13)] == revisions
    await store.close()


def read_database_files(data: Path) -> bytes:
    return b"".join(path.read_bytes() for path in data.glob("fairlead.db*"))


async def test_damaged_revision_does_not_stop_the_conversion() -> None:
    store = MemoryStore()
    for _ in range(2):
        store.now(partial(add_released_revision, files={"a": "b"}))
    store.now(partial(execute, statement="UPDATE revision SET sealed_files = x'01' WHERE number = 1"))
    await run_maintenance(store, AsyncMock(), 2e9)
    assert store.now(lambda r: r.clusters.list_unconverted_revisions()) == [(SPEC.name, 1)]
    assert [event.kind for event in store.now(lambda r: r.events.list_page())] == ["upkeep-failed"]
