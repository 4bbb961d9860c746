"""In-process change notifications by topic.

A subscriber wakes when its topic changes, and then reads the new state from its source. A topic has a version number
instead of messages, so a slow subscriber skips intermediate changes and nothing piles up.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict


class ChangeFeed:
    """An in-process notifier that wakes asyncio tasks when the event log or an operation changes.

    The topics are "events" and "operation/ID".
    """

    def __init__(self) -> None:
        self._versions: dict[str, int] = defaultdict(int)
        self._waiters: dict[str, set[asyncio.Future[None]]] = defaultdict(set)

    def get_version(self, topic: str) -> int:
        """Return the number of times that the topic has been published."""
        return self._versions[topic]

    def publish(self, topic: str) -> None:
        """Announce a change to a topic, such as "events": increment its version and wake the waiting asyncio tasks."""
        self._versions[topic] += 1
        for future in self._waiters.pop(topic, set()):
            if not future.done():
                future.set_result(None)

    async def wait_for_change(self, topic: str, version: int) -> int:
        """Wait until the topic's version is greater than `version`, and return the new version."""
        while self._versions[topic] <= version:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters[topic].add(future)
            try:
                await future
            finally:
                self._waiters[topic].discard(future)
        return self._versions[topic]
