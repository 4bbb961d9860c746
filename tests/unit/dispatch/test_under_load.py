"""How a busy controller copes: request batching, per-cluster rate limits, and a grace period after a stall."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import cast

import pytest

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.dispatch.batches import MAX_BATCH_SIZE, Batcher
from fairlead_controller.dispatch.presence import PresenceTracker
from fairlead_controller.reconcile.rate_limit import LARGE_FLEET_SIZE, RoundRateLimiter
from fairlead_testing.virtual_time import VirtualLoop, run_virtual


def _create_dividing_batcher(sizes: list[int]) -> Batcher[int, int]:
    async def work(numbers: Sequence[int]) -> list[int]:
        sizes.append(len(numbers))
        return [12 // number for number in numbers]

    return Batcher("dividing", work, BackgroundTasks())


async def test_concurrent_requests_are_batched_except_canceled_ones() -> None:
    sizes: list[int] = []
    batcher = _create_dividing_batcher(sizes)
    requests = [asyncio.create_task(batcher.submit(3)) for _ in range(MAX_BATCH_SIZE + 3)]
    await asyncio.sleep(0)
    requests.pop().cancel()
    assert (set(await asyncio.gather(*requests)), sizes) == ({4}, [MAX_BATCH_SIZE, 2])


def test_steady_stream_is_batched_without_delaying_first_requests() -> None:
    sizes: list[int] = []

    async def main() -> None:
        batcher = _create_dividing_batcher(sizes)
        async with asyncio.TaskGroup() as group:
            for _ in range(1000):
                group.create_task(batcher.submit(1))
                await asyncio.sleep(0.005)

    run_virtual(main())
    assert (sizes[:10], sum(sizes)) == ([1] * 10, 1000)
    assert len(sizes) < 130


async def test_failed_request_does_not_fail_its_batch() -> None:
    first, second, third = await asyncio.gather(
        *map(_create_dividing_batcher([]).submit, (1, 0, 2)), return_exceptions=True
    )
    assert (first, type(second), third) == (12, ZeroDivisionError, 6)


@pytest.mark.parametrize(("size", "begins"), [(3, [0, 0, 0]), (LARGE_FLEET_SIZE, [0, 0.3, 0.6])])
def test_rounds_are_rate_limited_only_in_large_fleet(size: int, begins: list[float]) -> None:
    limiter = RoundRateLimiter()
    limiter.fleet_size = size

    async def run_round(cluster: str) -> float:
        async with limiter.take_turn(cluster):
            return await asyncio.sleep(0.1, asyncio.get_running_loop().time())

    async def main() -> list[float]:
        return list(await asyncio.gather(*map(run_round, "abc")))

    assert run_virtual(main()) == pytest.approx(begins, abs=0.001)


def test_stalled_controller_drops_only_agents_that_stay_silent() -> None:
    async def main() -> None:
        loop, lost = cast(VirtualLoop, asyncio.get_running_loop()), list[str]()
        presence = PresenceTracker(loop.time, lost.append)
        presence.record_message("well", 20.5)
        presence.record_message("dead", 15)
        before = presence.get_present_ids()
        loop.moment += 20
        await asyncio.sleep(1)
        presence.record_message("well", 15)
        assert presence.get_present_ids() is before
        await asyncio.sleep(10)
        assert (lost, presence.get_present_ids()) == (["dead"], {"well"})

    run_virtual(main())
