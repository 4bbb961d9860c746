"""The behavior that SQLite and PostgreSQL share: transactions, locks, number ranges and ordering."""

from __future__ import annotations

import asyncio
import os
import threading
from typing import Any

import pytest

from fairlead_controller.model.event import Event
from fairlead_controller.model.user import User
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.opening import DatabaseLocation, create_store, open_exclusive, open_shared
from fairlead_controller.store.port import Store
from fairlead_testing.controller.memory_store import record_sql
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

NOW = 1_795_000_000.0


def append_event(message: str) -> Any:
    """Return a transaction that appends an event with this message."""
    return lambda r: r.events.append(Event("k", message), NOW)


async def read_messages(store: Store) -> list[str]:
    return [event.message for event in await store.read(lambda r: r.events.list_page())]


async def test_written_data_survives_restart(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    await store.write(append_event("kept"))
    await store.close()
    reopened = open_exclusive(location)
    assert await read_messages(reopened) == ["kept"]
    await reopened.close()


async def test_a_second_controller_is_refused_and_a_certificate_can_be_issued(
    location: DatabaseLocation, key: KeySource
) -> None:
    store = create_store(location, key)
    with pytest.raises(Refused, match=r"Another controller \(PID \d+\).*--data"):
        open_exclusive(location)
    shared = open_shared(location)
    await asyncio.gather(store.write(append_event("controller")), shared.write(append_event("beside")))
    assert sorted(await read_messages(store)) == ["beside", "controller"]
    await shared.close()
    await store.close()
    await open_exclusive(location).close()


async def test_a_start_that_fails_leaves_no_lock_behind(location: DatabaseLocation, key: KeySource) -> None:
    await create_store(location, key).close()
    hidden = location.data_dir / "hidden"
    os.rename(key.path, hidden)  # noqa: PTH104
    with pytest.raises(Missing):
        open_exclusive(location)
    os.rename(hidden, key.path)  # noqa: PTH104
    await open_exclusive(location).close()


async def test_failed_transaction_is_rolled_back(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)

    def write_and_fail(r: Any) -> None:
        r.events.append(Event("k", "half"), NOW)
        raise ValueError("the other half")

    with pytest.raises(ValueError, match="the other half"):
        await store.write(write_and_fail)
    assert await read_messages(store) == []
    await store.close()


async def test_a_read_sees_one_state_while_another_is_written(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    started, written = threading.Event(), threading.Event()

    def read_twice(r: Any) -> tuple[int, int]:
        first = r.events.get_newest_id()
        started.set()
        assert written.wait(10)
        return first, r.events.get_newest_id()

    reading = asyncio.create_task(store.read(read_twice))
    await asyncio.to_thread(started.wait, 10)
    await store.write(append_event("meanwhile"))
    written.set()
    assert await reading == (0, 0)
    assert await read_messages(store) == ["meanwhile"]
    await store.close()


async def test_a_read_cannot_write(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    with pytest.raises(StorageFault, match="read-only"):
        await store.read(append_event("no"))
    await store.close()


async def test_many_writers_lose_nothing(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    await asyncio.gather(*((store.write if n % 2 else store.write_relaxed)(append_event(str(n))) for n in range(100)))
    assert sorted(await read_messages(store), key=int) == [str(n) for n in range(100)]
    await store.close()


async def test_closed_store_rejects_writes(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    await store.close()
    with pytest.raises(StorageFault, match="shutting down"):
        await store.write(append_event("late"))


async def test_numbers_keep_their_range_and_precision(store: Store) -> None:
    observation = Observation(Subject.TASK, "etcd", "h", max(TaskState), "", 2**32 - 1, 2**63 - 1, 2**62)
    at = 1_795_000_000.1234567
    await store.write(lambda r: r.observations.put("n", [observation]))
    event = await store.write(lambda r: r.events.append(Event("k", "m", cause_id=2**40), at))
    assert await store.read(lambda r: r.observations.list_for_node("n")) == (observation,)
    assert await store.read(lambda r: r.events.list_page(limit=2**32 - 1)) == (event,)


async def test_text_is_ordered_and_compared_as_in_python(store: Store) -> None:
    names = ["a-b", "B", "ab", "a.c", "b", "é", "z", "\U0001f600", "NULL", '{"a\\",}', "%s"]
    await store.write(lambda r: [r.users.put(User(name)) for name in names])
    await store.write(lambda r: r.nodes.set_last_seen(dict.fromkeys(names, NOW)))
    assert [user.name for user in await store.read(lambda r: r.users.all())] == sorted(names)
    assert await store.read(lambda r: r.nodes.get_last_seen()) == dict.fromkeys(names, NOW)


async def test_large_upsert_changes_only_the_named_columns(store: Store) -> None:
    last_seen = {f"node-{number}": NOW + number / 7 for number in range(2100)}
    assert await store.write(lambda r: r.nodes.start_sessions(["node-2050"], 1.0)) == [1]
    await store.write(lambda r: r.nodes.set_last_seen(last_seen))
    assert await store.read(lambda r: r.nodes.get_last_seen()) == last_seen
    assert await store.write(lambda r: r.nodes.start_sessions(["node-2050"], 1.0)) == [2]


async def test_status_reports_kind_and_size(location: DatabaseLocation, key: KeySource) -> None:
    store = create_store(location, key)
    status = await store.read_status()
    assert (status.kind, status.is_synchronous) == ("postgresql" if location.is_postgres else "sqlite", False)
    assert status.size_bytes > 100_000
    assert store.has_lease()
    await store.close()


async def test_old_events_are_pruned_in_batches(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fairlead_controller.store.repositories.base.PRUNE_BATCH_ROWS", 2)
    await store.write(lambda r: [r.events.append(Event("k", str(at)), at) for at in range(7)])
    with record_sql() as statements:
        assert await store.write(lambda r: r.events.prune(5, 100)) == 5
    assert sum(statement.startswith("DELETE") for statement in statements) >= 3
    assert await read_messages(store) == ["5", "6"]
