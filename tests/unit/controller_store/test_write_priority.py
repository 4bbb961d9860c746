"""Planning threads pause during a write transaction, for a limited time."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from fairlead_controller.concurrency import offload
from fairlead_controller.plan.memo import with_pauses
from fairlead_controller.store.port import Repositories, Store

pytestmark = pytest.mark.parametrize("store", ["file"], indirect=True)

TIMEOUT_SECONDS = 10.0


@pytest.fixture(autouse=True)
def pause_at_every_step(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offload, "SLICE_SECONDS", 0.0)


@asynccontextmanager
async def hold_transaction(write: Callable[..., Awaitable[None]]) -> AsyncIterator[None]:
    """Keep a write transaction open during the block, and then roll it back."""
    started, released = threading.Event(), threading.Event()

    def fail_when_released(repositories: Repositories) -> None:
        started.set()
        released.wait()
        raise LookupError

    writing = asyncio.ensure_future(write(fail_when_released))
    try:
        assert await asyncio.to_thread(started.wait, TIMEOUT_SECONDS)
        yield
    finally:
        released.set()
        with pytest.raises(LookupError):
            await writing


async def run_planning() -> int:
    return await offload.run_sized(offload.MIN_OFFLOADED_NODES, lambda: sum(with_pauses([1] + [0] * 10_000)))


@pytest.mark.parametrize("method", ["write", "write_relaxed"])
async def test_planning_pauses_until_a_write_ends(store: Store, method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offload, "MAX_WRITER_WAIT_SECONDS", 2 * TIMEOUT_SECONDS)
    async with hold_transaction(getattr(store, method)):
        planning = asyncio.create_task(run_planning())
        await asyncio.wait([planning], timeout=0.2)
        assert not planning.done()
    assert await asyncio.wait_for(planning, TIMEOUT_SECONDS) == 1


async def test_planning_completes_while_a_write_hangs(store: Store) -> None:
    async with hold_transaction(store.write):
        assert await asyncio.wait_for(run_planning(), TIMEOUT_SECONDS) == 1
