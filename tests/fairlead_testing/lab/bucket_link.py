"""The network between a lab's controller and its bucket, with limited bandwidth and outages.

The link's event loop has its own thread. A test's action blocks that loop, so no data passes while the action runs.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from fairlead_testing.faulty_link import FaultyLink


class BucketLink(FaultyLink):
    """Forwards the connections to the URL `endpoint`. A test can change `bytes_per_second` at any time."""

    endpoint = ""
    _down_until = 0.0
    _action: Callable[[], object] | None = None
    _bytes_until_action = 0

    def start_outage(self, seconds: float) -> None:
        """Close every connection that is used within this time."""
        self._down_until = time.monotonic() + seconds

    @contextmanager
    def interrupt_after(self, size: int, action: Callable[[], object]) -> Iterator[None]:
        """Run an action once the block has transferred this many bytes. Fails if the block transfers fewer."""
        self._bytes_until_action = size
        self._action = action
        try:
            yield
            assert self._action is None, "the transfer was not interrupted"
        finally:
            self._action = None

    def _admit_chunk(self, chunk: bytes, is_response: bool) -> bool:
        self._bytes_until_action -= len(chunk)
        if self._action and self._bytes_until_action <= 0:
            self._action()
            self._action = None
        return time.monotonic() >= self._down_until and super()._admit_chunk(chunk, is_response)


@contextmanager
def run_bucket_link(target: str) -> Iterator[BucketLink]:
    """Run a link to the URL of an S3 server."""
    link = BucketLink(target)
    address: Future[str] = Future()
    done = threading.Event()

    async def serve() -> None:
        address.set_result(await link.open())
        await asyncio.to_thread(done.wait)
        await link.close()

    with ThreadPoolExecutor() as pool:
        pool.submit(asyncio.run, serve())
        try:
            link.endpoint = f"http://{address.result(timeout=30)}"
            yield link
        finally:
            done.set()
