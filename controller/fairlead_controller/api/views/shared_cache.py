"""A cached value that many readers share. It is recomputed on demand, once for all readers.

The dashboard and the fleet's watchers read the state through this cache, so the controller's load does not grow with
the number of viewers. There is no background task, and a value that has no reader costs nothing. The value is *fresh*
until its topic is published or its time to live ends. The next reader then takes the lock, waits for the cooldown and
computes the value. The other readers wait for the lock and reuse the result.

A change can arrive during a computation. The topic's version is read first, so the result is already outdated for later
readers, and no change is missed. A reader needs only the version from the start of its call, so constant changes cannot
make it wait forever. If the computing reader is canceled or fails, nothing is stored, and the next reader computes the
value.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Generic, TypeVar

from fairlead_controller.concurrency.feed import ChangeFeed

T = TypeVar("T")

TTL_SECONDS = 5.0
"""The longest delay for changes that publish no event, such as a server's resource usage."""
MIN_REFRESH_INTERVAL_SECONDS = 0.2


class SharedCache(Generic[T]):
    """Caches one value for many readers, and recomputes it after a feed update or when it expires.

    `compute` runs in the task of the first reader. The next computation starts no sooner than `cooldown_factor` times
    the CPU time of the previous one, because the same event loop also serves the agents.
    """

    def __init__(
        self, feed: ChangeFeed, compute: Callable[[], Awaitable[T]], topic: str = "events", cooldown_factor: float = 0
    ) -> None:
        self._feed = feed
        self._compute = compute
        self._topic = topic
        self._cooldown_factor = cooldown_factor
        self._lock = asyncio.Lock()
        self._value: T
        self._version = -1
        self._expires_at = 0.0
        self._cooldown_until = 0.0

    async def get(self) -> T:
        """Return the cached value, recomputing it first if it has expired or a change was published since."""
        now = asyncio.get_running_loop().time
        min_version = self._feed.get_version(self._topic)
        async with self._lock:
            if self._version < min_version or now() >= self._expires_at:
                await asyncio.sleep(self._cooldown_until - now())
                await self._recompute()
            return self._value

    async def _recompute(self) -> None:
        """Compute the value, and set when it expires and when the next computation may start."""
        now = asyncio.get_running_loop().time
        version = self._feed.get_version(self._topic)
        started_at = now()
        cpu_time_before = time.process_time()
        self._value = await self._compute()
        self._version = version
        self._expires_at = now() + TTL_SECONDS
        cpu_seconds = time.process_time() - cpu_time_before
        cooldown = max(MIN_REFRESH_INTERVAL_SECONDS, self._cooldown_factor * cpu_seconds)
        self._cooldown_until = started_at + min(cooldown, TTL_SECONDS)

    async def watch(self) -> AsyncIterator[T]:
        """Yield the value now and whenever it may have changed. A slow reader skips intermediate values."""
        while True:
            value = await self.get()
            version = self._version
            expires_at = self._expires_at
            yield value
            with suppress(TimeoutError):
                async with asyncio.timeout_at(expires_at):
                    await self._feed.wait_for_change(self._topic, version)
