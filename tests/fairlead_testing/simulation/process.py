"""Simulated processes, which are groups of asyncio tasks that can be killed together."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Generator
from contextvars import Context, ContextVar, copy_context
from typing import Any, TypeVar

from fairlead_testing.virtual_time import NumberedTask

T = TypeVar("T")
_CURRENT: ContextVar[SimulatedProcess | None] = ContextVar("process", default=None)


class SimulatedProcess:
    """A group of tasks, including all tasks that they start.

    `crash_error` is the error that ended a long-running task. `clock_slowdown` takes effect after `use_process_clocks`.
    """

    def __init__(self, name: str, clock_slowdown: float = 1.0) -> None:
        self.name, self.alive, self.clock_slowdown = name, True, clock_slowdown
        self.crash_error: BaseException | None = None
        # A dict keeps insertion order. A set's order depends on memory addresses, which a seed cannot reproduce.
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        context = copy_context()
        context.run(_CURRENT.set, self)
        return asyncio.get_running_loop().create_task(work, context=context)

    def serve(self, work: Coroutine[Any, Any, Any]) -> None:
        """Start a task that must run forever, and record a crash if it ends."""
        self.start(work).add_done_callback(self._record_crash)

    def kill(self) -> None:
        """Simulate SIGKILL. The process has no further effects, because `check` precedes every effect."""
        self.alive = False
        for task in list(self._tasks):
            task.cancel()

    def check(self) -> None:
        """Raise CancelledError if the process was killed. Call this before every effect outside the process."""
        if not self.alive:
            raise asyncio.CancelledError

    def adopt(self, task: asyncio.Task[Any]) -> None:
        self._tasks[task] = None
        task.add_done_callback(lambda ended: self._tasks.pop(ended, None))
        if not self.alive:
            task.cancel()

    def _record_crash(self, task: asyncio.Task[Any]) -> None:
        if self.alive and not task.cancelled():
            self.crash_error = task.exception() or AssertionError(f"{self.name} ended by itself")


def use_process_clocks() -> None:
    """Make the running loop's time and timers follow the clock of the simulated process that uses them."""
    loop: Any = asyncio.get_running_loop()
    read_time, call_at = loop.time, loop.call_at

    def get_slowdown() -> float:
        process = _CURRENT.get()
        return process.clock_slowdown if process is not None else 1.0

    loop.time = lambda: read_time() / get_slowdown()
    loop.call_at = lambda when, *arguments, **options: call_at(when * get_slowdown(), *arguments, **options)


def create_process_task(
    loop: asyncio.AbstractEventLoop,
    work: Coroutine[Any, Any, T] | Generator[Any, None, T],
    context: Context | None = None,
    **options: Any,
) -> asyncio.Task[T]:
    """Create a task that belongs to the simulated process that started it. This is an event loop task factory."""
    task: asyncio.Task[T] = NumberedTask(work, loop=loop, context=context, **options)
    process = context.get(_CURRENT) if context is not None else _CURRENT.get()
    if process is not None:
        process.adopt(task)
    return task
