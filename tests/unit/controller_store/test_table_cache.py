"""Nodes, claims and assignments are served from a cache that always matches the database."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from dataclasses import replace

import pytest

from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.opening import DatabaseLocation, create_store, open_shared
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.store.repositories.assignment_parts import encode_base, encode_patch, join_parts
from fairlead_controller.store.table_cache import MAX_VERSIONS
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.controller.memory_store import record_sql
from fairlead_testing.planner.world import build_node
from fairlead_wire.protocol.assignment import Assignment, FileSpec


def enroll(number: int) -> Callable[[Repositories], None]:
    def work(repositories: Repositories) -> None:
        repositories.nodes.put(build_node(number))
        repositories.assignments.put(build_node(1).id, Assignment(revision=number))

    return work


def read_count_and_revision(repositories: Repositories) -> tuple[int, int]:
    return len(repositories.nodes.all()), repositories.assignments.get(build_node(1).id).revision


async def test_cached_rows_are_reused_without_queries(store: Store) -> None:
    await store.write(enroll(1))
    (first,), _ = await store.read(lambda r: (r.nodes.all(), r.claims.all()))
    await store.write(enroll(2))
    with record_sql() as statements:
        nodes, _, observed = await store.read(lambda r: (r.nodes.all(), r.claims.all(), read_count_and_revision(r)))
    queries = [statement for statement in statements if "SELECT" in statement and "fairlead_stamp" not in statement]
    assert (observed, queries) == ((2, 2), [])
    assert nodes[0] is first


async def test_rolled_back_write_is_visible_only_to_its_transaction(store: Store) -> None:
    def write_and_fail(repositories: Repositories) -> None:
        enroll(2)(repositories)
        raise ValueError(read_count_and_revision(repositories))

    await store.write(enroll(1))
    before = await store.read(lambda r: r.nodes.all())
    for _ in range(2 * MAX_VERSIONS):
        with pytest.raises(ValueError, match="2, 2"):
            await store.write(write_and_fail)
    assert await store.read(read_count_and_revision) == (1, 1)
    assert await store.read(lambda r: r.nodes.all()) is before


async def test_writes_of_another_store_are_visible(location: DatabaseLocation, key: KeySource) -> None:
    stores = create_store(location, key), open_shared(location)
    for number in range(1, 5):
        await stores[number % 2].write(enroll(number))
        assert [await store.read(read_count_and_revision) for store in stores] == [(number, number)] * 2
    for store in stores:
        await store.close()


async def test_a_slow_reader_sees_the_state_at_which_it_began(location: DatabaseLocation, key: KeySource) -> None:
    store, started, written = create_store(location, key), threading.Event(), threading.Event()

    def read_slowly(repositories: Repositories) -> tuple[int, int]:
        repositories.events.get_newest_id()
        started.set()
        assert written.wait(20)
        return read_count_and_revision(repositories)

    await store.write(enroll(1))
    reading = asyncio.create_task(store.read(read_slowly))
    await asyncio.to_thread(started.wait, 20)
    for number in range(2, 2 * MAX_VERSIONS + 1):
        await store.write(enroll(number))
    written.set()
    assert (await reading, await store.read(read_count_and_revision)) == ((1, 1), (2 * MAX_VERSIONS, 2 * MAX_VERSIONS))
    await store.close()


def test_decoded_assignments_share_equal_parts() -> None:
    written = [
        build_assignment(build_service("a"), build_service("b", port=port), FileSpec.from_content("/zone", "text"))
        for port in (1, 2)
    ]
    first, second = (join_parts(encode_base(item), encode_patch(item, frozenset()), ()) for item in written)
    assert [first, second] == written
    assert first.tasks[0] is second.tasks[0]
    assert first.files[0] is second.files[0]


async def test_node_lookup_needs_no_query_and_sees_revocation(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    await store.write(enroll(1))
    with pytest.raises(ZeroDivisionError):
        await store.write(lambda r: (r.nodes.remove(build_node(1).id), 1 / 0))
    with record_sql() as statements:
        assert (await store.get_node(build_node(1).id), statements) == (build_node(1), [])
    await store.write(lambda r: r.nodes.put(replace(build_node(1), revoked=True)))
    assert await store.get_node(build_node(1).id) == replace(build_node(1), revoked=True)
    await store.write(lambda r: r.nodes.remove(build_node(1).id))
    assert await store.get_node(build_node(1).id) is None
    await store.close()
