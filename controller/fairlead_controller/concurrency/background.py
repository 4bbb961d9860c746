"""Manages named asyncio tasks that keep running after the call that started them returns."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

import structlog

from fairlead_wire.errors import FairleadError
from fairlead_wire.util.supervisor import Supervisor, Work

_log = structlog.get_logger(__name__)


def create_supervisor(now: Callable[[], float] = time.time) -> Supervisor:
    """Create a supervisor that writes to the controller's log."""
    return Supervisor(_log_restart, now)


def _log_restart(name: str, error: BaseException) -> None:
    if isinstance(error, FairleadError):
        _log.error("background task failed, restarting", task=name, error=error.message, next_step=error.next_step)
    else:
        _log.error("background task failed, restarting", task=name, exc_info=error)


class BackgroundTasks:
    """A group of background tasks that are canceled together. The failure of one does not affect the others.

    A group that calls `supervise` needs the controller's `supervisor`, or the status does not show its failing tasks.
    """

    def __init__(self, supervisor: Supervisor | None = None) -> None:
        self._supervisor = supervisor or create_supervisor()
        self._tasks: set[asyncio.Task[None]] = set()

    def supervise(self, name: str, work: Work) -> asyncio.Task[None]:
        """Run `work` as a task of this group until it returns, and restart it after each error."""

        async def run() -> None:
            structlog.contextvars.clear_contextvars()  # the task outlives the request that started it
            await self._supervisor.run(name, work)

        return self.start(run(), name)

    def start(self, coroutine: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Run the coroutine once as a named task of this group. An error is only logged."""
        task = asyncio.get_running_loop().create_task(coroutine, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    async def wait_idle(self) -> None:
        """Wait until all currently running tasks have finished."""
        if self._tasks:
            await asyncio.wait(set(self._tasks))

    async def close(self) -> None:
        """Cancel all tasks and wait for them to finish."""
        tasks = set(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        """Remove a finished task from the group and log its exception, if any."""
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("background task failed", task=task.get_name(), exc_info=error)
