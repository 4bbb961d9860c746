"""A request that fails does not fail the rest of its batch, and a database outage is not blamed on any request."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.dispatch.batches import Batcher
from fairlead_controller.store.errors import StorageFault
from fairlead_testing.virtual_time import run_virtual


@dataclass
class Divider:
    """Divides 12 by each request, after failing `outages` times."""

    outages: int = 0
    sizes: list[int] = field(default_factory=list)
    dropped: int = 0

    async def process(self, numbers: Sequence[int]) -> list[int]:
        self.sizes.append(len(numbers))
        if len(self.sizes) <= self.outages:
            raise StorageFault("The disk is full.")
        return [12 // number for number in numbers]

    def count_dropped(self) -> None:
        self.dropped += 1

    def run(self, numbers: Sequence[int], is_background: bool = False) -> list[object]:
        """Submit all numbers at once, and return each result or the type of its error."""

        async def submit_all() -> list[object]:
            on_dropped = self.count_dropped if is_background else None
            batcher = Batcher("divide", self.process, BackgroundTasks(), on_dropped=on_dropped)
            results = await asyncio.gather(*map(batcher.submit, numbers), return_exceptions=True)
            return [type(result) if isinstance(result, Exception) else result for result in results]

        return run_virtual(submit_all())


def test_bad_request_is_found_by_halving_the_batch() -> None:
    divider = Divider()
    assert divider.run([1] * 100 + [0] + [2] * 27) == [12] * 100 + [ZeroDivisionError] + [6] * 27
    assert len(divider.sizes) == 15


def test_outage_fails_all_waiting_callers_with_one_attempt() -> None:
    divider = Divider(outages=1)
    assert (divider.run([1, 2, 3]), divider.sizes) == ([StorageFault] * 3, [3])


def test_background_write_outlasts_an_outage_and_drops_only_the_bad_request() -> None:
    divider = Divider(outages=5)
    assert (divider.run([1, 0, 3], is_background=True), divider.dropped) == ([12, ZeroDivisionError, 4], 1)
