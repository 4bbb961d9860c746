"""Combines concurrent store requests from many sessions into one transaction. A lone request is not delayed.

The first request starts a task, which processes one batch at a time and exits when the queue is empty. Requests that
arrive during a transaction form the next batch, so batches grow with the load. One batcher has at most one transaction
in the store's queue, so a user's write never waits behind the whole fleet.

A caller can be canceled at any time. Its request is skipped if its batch has not started, and is otherwise processed
without a result. One invalid request must not fail the others, so a rejected batch is halved until that request is
alone.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from typing import Generic, TypeVar

import structlog

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_wire.errors import FairleadError, Unreachable

_log = structlog.get_logger(__name__)

RequestT = TypeVar("RequestT")
ResultT = TypeVar("ResultT")
MAX_BATCH_SIZE = 250
"""Limits a batch so that API calls from users can run between two batches."""
BATCH_INTERVAL_SECONDS, MAX_BURST = 0.05, 20
"""After `MAX_BURST` batches in quick succession, batches that are not full are spaced by this interval.

A transaction costs as much as several requests.
"""
OUTAGE_RETRY_SECONDS = 1.0


def is_outage(error: BaseException) -> bool:
    """Return whether a transaction failed because the database is unavailable, rather than because of its data."""
    return isinstance(error, OSError) or (isinstance(error, FairleadError) and error.code == Unreachable.code)


class Batcher(Generic[RequestT, ResultT]):
    """Collects concurrent requests and processes them in batches.

    `process` must return one result per request, in order, or raise an exception without having changed anything.

    `on_dropped` is for requests that no caller would repeat. With it, a batch is retried during a database outage, and
    `on_dropped` is called for each request that fails for another reason.
    """

    def __init__(
        self,
        name: str,
        process: Callable[[Sequence[RequestT]], Awaitable[Sequence[ResultT]]],
        background: BackgroundTasks,
        max_size: int = MAX_BATCH_SIZE,
        on_dropped: Callable[[], None] | None = None,
    ) -> None:
        self._name = name
        self._process = process
        self._background = background
        self._max_size = max_size
        self._on_dropped = on_dropped
        self._queue: deque[tuple[RequestT, asyncio.Future[ResultT]]] = deque()
        self._is_running = False
        self._next_batch_at = -inf

    async def submit(self, request: RequestT) -> ResultT:
        """Queue a request and return its result.

        The batch starts after this call, so the result is never stale.
        """
        future: asyncio.Future[ResultT] = asyncio.get_running_loop().create_future()
        self._queue.append((request, future))
        if not self._is_running:
            self._is_running = True
            self._background.start(self._drain_queue(), self._name)
        return await future

    async def _drain_queue(self) -> None:
        """Process batches until the queue is empty. If this task is canceled, cancel all pending requests."""
        batch: list[tuple[RequestT, asyncio.Future[ResultT]]] = []
        try:
            while self._queue:
                await self._throttle()
                batch = [self._queue.popleft() for _ in range(min(self._max_size, len(self._queue)))]
                await self._process_batch(batch)
        finally:
            self._is_running = False
            for _, future in (*batch, *self._queue):
                future.cancel()

    async def _throttle(self) -> None:
        """Rate-limit batches that are not full, by sleeping once too many have run in quick succession."""
        if len(self._queue) < self._max_size:
            now = asyncio.get_running_loop().time()
            self._next_batch_at = (
                max(self._next_batch_at, now - MAX_BURST * BATCH_INTERVAL_SECONDS) + BATCH_INTERVAL_SECONDS
            )
            if self._next_batch_at > now:
                await asyncio.sleep(self._next_batch_at - now)

    async def _process_batch(self, batch: Sequence[tuple[RequestT, asyncio.Future[ResultT]]]) -> None:
        """Process one batch and resolve its futures, skipping canceled requests.

        If the batch fails while the database is available, each half is retried, to find the requests at fault.
        """
        pending = [(request, future) for request, future in batch if not future.done()]
        try:
            results = await self._call_process([request for request, _ in pending]) if pending else ()
        except Exception as error:
            if len(pending) == 1 or is_outage(error):
                self._fail_requests([future for _, future in pending], error)
                return
        else:
            for (_, future), result in zip(pending, results, strict=True):
                if not future.done():
                    future.set_result(result)
            return
        await self._process_batch(pending[: len(pending) // 2])
        await self._process_batch(pending[len(pending) // 2 :])

    async def _call_process(self, requests: Sequence[RequestT]) -> Sequence[ResultT]:
        """Process the requests. If no caller would repeat them, retry them until the database is available."""
        while True:
            try:
                return await self._process(requests)
            except Exception as error:
                if self._on_dropped is None or not is_outage(error):
                    raise
                _log.warning("the database is unavailable, will retry", task=self._name, error=str(error))
            await asyncio.sleep(OUTAGE_RETRY_SECONDS)

    def _fail_requests(self, futures: Sequence[asyncio.Future[ResultT]], error: Exception) -> None:
        for future in futures:
            if not future.done():
                future.set_exception(error)
            if self._on_dropped is not None:
                self._on_dropped()
