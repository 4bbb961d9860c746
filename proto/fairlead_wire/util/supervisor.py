"""Restarts the background tasks of the controller and of the agent after errors, and lists those that keep failing.

A task is running or waits for its restart. The wait doubles with each consecutive failure. A task that returns has
finished its job, and is not restarted. A task must therefore be safe to start again at any point, and needs to catch
only the errors that it reports in another way.

The supervisor cannot see whether a running task makes progress, so a task counts as recovered once it has run for
`RECOVERY_SECONDS`. A task that starts with a long sleep calls `delay_first_round`, whose time does not count.

Only an `Exception` causes a restart. `SystemExit` passes through, and a lost leader lock exits the process directly.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from fairlead_wire.util.backoff import generate_delays
from fairlead_wire.util.cancellation import is_cancelled
from fairlead_wire.util.failing_task import FailingTask

MAX_RESTART_DELAY_SECONDS = 15.0
RECOVERY_SECONDS = 60.0
MIN_REPORTED_FAILURES = 3
MIN_REPORTED_SECONDS = 30.0
"""Failures that end sooner, such as during a restart of the database, are only logged."""
FAILURES_PER_LOG_ENTRY = 20
"""An unchanged error is logged again after this many restarts, which take about five minutes."""

Work: TypeAlias = Callable[[], Coroutine[Any, Any, None]]
_postpone_recovery: ContextVar[Callable[[float], None]] = ContextVar("postpone_recovery", default=lambda _: None)


@dataclass
class _FailureSeries:
    """The consecutive failures of one task. `first_at` is a time of the event loop."""

    since: float
    first_at: float
    count: int = 0
    last_error: str = ""
    report: FailingTask | None = None
    delays: Iterator[float] = field(
        default_factory=lambda: generate_delays(lambda: 1.0, maximum=MAX_RESTART_DELAY_SECONDS)
    )


class Supervisor:
    """Supervises all background tasks of one program. `log_failure` receives a task's name and its error."""

    def __init__(self, log_failure: Callable[[str, BaseException], None], now: Callable[[], float] = time.time) -> None:
        self._log_failure = log_failure
        self._now = now
        self._series: dict[str, _FailureSeries] = {}

    def list_failing_tasks(self) -> tuple[FailingTask, ...]:
        """Return the tasks that keep failing, sorted by name."""
        return tuple(series.report for _, series in sorted(self._series.items()) if series.report)

    async def run(self, name: str, work: Work) -> None:
        """Run `work` until it returns or the caller is canceled. No other running task may have the same name."""
        loop = asyncio.get_running_loop()
        recovery: asyncio.TimerHandle | None = None

        def schedule_recovery(delay: float) -> None:
            nonlocal recovery
            if recovery:
                recovery.cancel()
            recovery = loop.call_later(delay + RECOVERY_SECONDS, self._series.pop, name, None)

        _postpone_recovery.set(schedule_recovery)
        try:
            while (error := await _run_attempt(name, work)) is not None:
                delay = self._record_failure(name, error, loop.time())
                schedule_recovery(delay)
                await asyncio.sleep(delay)
        finally:
            if recovery:
                recovery.cancel()
            self._series.pop(name, None)

    def _record_failure(self, name: str, error: BaseException, at: float) -> float:
        """Count and log a failure, and return the seconds until the restart."""
        series = self._series.setdefault(name, _FailureSeries(self._now(), at))
        series.count += 1
        cause = error
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        if repr(cause) != series.last_error or series.count % FAILURES_PER_LOG_ENTRY == 0:
            self._log_failure(name, error)
        series.last_error = repr(cause)
        if series.count >= MIN_REPORTED_FAILURES and at - series.first_at >= MIN_REPORTED_SECONDS:
            series.report = FailingTask(name, series.count, series.since, type(cause).__name__)
        return next(series.delays)


async def delay_first_round(seconds: float) -> None:
    """Sleep before a task's first round. If the task has failed before, it does not count as recovered meanwhile."""
    _postpone_recovery.get()(seconds)
    await asyncio.sleep(seconds)


async def _run_attempt(name: str, work: Work) -> BaseException | None:
    """Run `work` once, and return its error. If the caller is being canceled, raise the error instead.

    The attempt has its own task. Before Python 3.13, a failed `TaskGroup` leaves its task marked as being canceled.
    """
    try:
        await asyncio.create_task(work(), name=name)
    except (Exception, asyncio.CancelledError) as error:  # a library can raise the latter without a cancellation
        if is_cancelled():
            raise
        return error
    return None
