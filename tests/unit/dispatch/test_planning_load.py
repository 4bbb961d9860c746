"""Planning a large cluster leaves the event loop free, and its rounds are coalesced."""

from __future__ import annotations

import asyncio
import threading
from typing import cast

import pytest

from fairlead_controller.concurrency import offload
from fairlead_controller.concurrency.loop_lag import WINDOW_SECONDS, LoopLagMonitor
from fairlead_controller.concurrency.offload import MIN_OFFLOADED_NODES, run_sized
from fairlead_controller.plan.memo import Memo
from fairlead_controller.process.capacity import MAX_BLOCKS_PER_NODE, FullCollector
from fairlead_controller.reconcile.rate_limit import (
    LARGE_FLEET_SIZE,
    MAX_OPERATION_REST_SECONDS,
    MAX_REST_SECONDS,
    RoundRateLimiter,
)
from fairlead_testing.virtual_time import VirtualLoop, run_virtual


async def test_only_large_clusters_are_planned_on_another_thread() -> None:
    assert await run_sized(MIN_OFFLOADED_NODES - 1, threading.current_thread) is threading.current_thread()
    assert await run_sized(MIN_OFFLOADED_NODES, threading.current_thread) is not threading.current_thread()


async def test_error_of_a_worker_reaches_the_caller() -> None:
    with pytest.raises(ZeroDivisionError):
        await run_sized(MIN_OFFLOADED_NODES, divmod, 1, 0)


async def test_worker_lets_the_event_loop_catch_up_between_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offload, "SLICE_SECONDS", 0.0)
    monkeypatch.setattr(offload, "MAX_PAUSE_SECONDS", 30.0)
    loop, handled = asyncio.get_running_loop(), list[int]()

    def plan_node(number: int) -> int:
        count = len(handled)
        loop.call_soon_threadsafe(loop.call_soon, handled.append, number)
        return count

    requests = [(str(number), (number,)) for number in range(20)]
    counts = await run_sized(MIN_OFFLOADED_NODES, Memo(plan_node).get_many, "", requests)
    assert list(counts.values()) == list(range(20))


def create_limiter(size: int = LARGE_FLEET_SIZE) -> RoundRateLimiter:
    limiter = RoundRateLimiter()
    limiter.fleet_size = size
    return limiter


async def run_round(limiter: RoundRateLimiter, cluster: str, seconds: float = 0.0) -> float:
    """Take a turn for `seconds`, and return when it started."""
    async with limiter.take_turn(cluster):
        return await asyncio.sleep(seconds, asyncio.get_running_loop().time())


@pytest.mark.parametrize(
    ("size", "has_operation", "start"),
    [(3, False, 0), (LARGE_FLEET_SIZE, False, MAX_REST_SECONDS), (LARGE_FLEET_SIZE, True, MAX_OPERATION_REST_SECONDS)],
)
def test_resting_cluster_delays_no_other_cluster(size: int, has_operation: bool, start: float) -> None:
    async def main() -> list[float]:
        limiter = create_limiter(size)
        limiter.rest("idle", 1.0, has_operation)
        return list(await asyncio.gather(run_round(limiter, "idle"), run_round(limiter, "other")))

    assert run_virtual(main()) == pytest.approx([start, 0], abs=0.001)


@pytest.mark.parametrize("is_resting", [False, True])
def test_accepted_change_passes_other_clusters_once(is_resting: bool) -> None:
    async def main() -> list[float]:
        limiter = create_limiter()
        if is_resting:
            limiter.rest("changed", 1.0, False)
        slow = asyncio.create_task(run_round(limiter, "slow", 10))
        changed = asyncio.create_task(run_round(limiter, "changed"))
        await asyncio.sleep(1)
        limiter.expedite("changed")
        limiter.expedite("changed")
        return [await changed, await run_round(limiter, "changed"), await slow]

    assert run_virtual(main()) == pytest.approx([1, 10.25, 0], abs=0.001)


def test_lag_is_reported_for_one_window_and_stalls_are_counted() -> None:
    async def main() -> None:
        monitor = LoopLagMonitor()
        task = asyncio.create_task(monitor.run())
        await asyncio.sleep(1)
        cast(VirtualLoop, asyncio.get_running_loop()).moment += 3
        await asyncio.sleep(1)
        assert (monitor.max_lag_seconds, monitor.stalls) == (pytest.approx(3, abs=0.11), 1)
        await asyncio.sleep(WINDOW_SECONDS)
        assert (monitor.max_lag_seconds, monitor.stalls) == (pytest.approx(0, abs=0.01), 1)
        task.cancel()

    run_virtual(main())


def test_full_collection_runs_only_for_growth_that_nodes_do_not_explain(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gc.collect", lambda: 0)
    blocks = 500_000
    collector = FullCollector(lambda: blocks)
    blocks += 5000 * MAX_BLOCKS_PER_NODE
    assert not collector.collect_if_due(5000)
    assert collector.collect_if_due(10)
    assert not collector.collect_if_due(10), "the same survivors are not scanned again"


@pytest.mark.parametrize(("size", "count"), [(3, 3), (5000, 0)])
def test_only_small_fleets_are_collected_periodically(size, count):
    collector = FullCollector(lambda: 1000)
    assert sum(collector.collect_if_due(size) for _ in range(100)) == count


@pytest.mark.parametrize(("size", "is_changed", "start"), [(3, False, 0), (5000, False, 75), (5000, True, 1)])
def test_first_round_waits_for_a_large_fleet_unless_a_user_changes_the_cluster(size, is_changed, start):
    async def main():
        limiter = create_limiter(size)
        limiter.wait_for_agents("idle")
        if is_changed:
            asyncio.get_running_loop().call_later(1, limiter.expedite, "idle")
        return await run_round(limiter, "idle")

    assert run_virtual(main()) == pytest.approx(start, abs=0.001)
