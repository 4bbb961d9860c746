"""Polls for a condition with a deadline."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from fairlead_cli.bringup.processes import StepError, raise_if_interrupted

T = TypeVar("T")

POLL_INTERVAL_SECONDS = 0.2  # short compared with the second or two that a daemon takes to start
STALL_TIMEOUT_SECONDS = 300.0
"""How long a step may make no progress. It is sized for a busy machine: an idle one needs seconds."""


def wait_until(
    check: Callable[[], T | None],
    *,
    description: str,
    timeout: float,
    advice: Callable[[], str],
    period: float = POLL_INTERVAL_SECONDS,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> T:
    """Call `check` repeatedly until it returns a true value, and return that value.

    After `timeout` seconds, raises StepError with `description` and the advice. `advice` is called only then, so that
    it can include the last lines of a log.
    """
    deadline = clock() + timeout
    while True:
        raise_if_interrupted()
        value = check()
        if value:
            return value
        if clock() >= deadline:
            raise StepError(f"timed out after {timeout:g} s waiting until {description}", advice())
        sleep(period)
