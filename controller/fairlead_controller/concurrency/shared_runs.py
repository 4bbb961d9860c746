"""Lets concurrent callers share expensive work, without giving any of them a result from before its call.

Each key has at most one running and one queued run. A caller joins the queued run, because the running one may have
read its data before the caller's last change. A canceled caller does not cancel a run, so callers who disconnect cannot
start runs in parallel.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Any, TypeVar

from fairlead_wire.util.cancellation import run_shielded

T = TypeVar("T")


class SharedRuns:
    """Runs the work of each key one at a time, and once for all callers that wait."""

    def __init__(self) -> None:
        self._running: dict[Hashable, asyncio.Task[Any]] = {}
        self._queued: dict[Hashable, asyncio.Task[Any]] = {}

    async def run(self, key: Hashable, work: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a run that starts after this call. All callers with one key must pass the same work."""
        if (task := self._queued.get(key)) is None:
            self._queued[key] = asyncio.create_task(self._run_next(key, work))
            first_result: T = await run_shielded(self._queued[key])
            return first_result
        result: T = await asyncio.shield(task)
        return result

    async def _run_next(self, key: Hashable, work: Callable[[], Awaitable[T]]) -> T:
        if previous := self._running.get(key):
            await asyncio.wait([previous])
        self._running[key] = self._queued.pop(key)
        try:
            return await work()
        finally:
            del self._running[key]
