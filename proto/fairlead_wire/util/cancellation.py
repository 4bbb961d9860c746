"""Helpers to detect asyncio task cancellation and to shield work from it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable
from contextlib import suppress
from typing import TypeVar

from fairlead_wire.errors import FairleadError

T = TypeVar("T")
_log = logging.getLogger(__name__)


def is_cancelled() -> bool:
    """Return whether the current task is being canceled. If not, a `CancelledError` in it came from a library."""
    task = asyncio.current_task()
    return task is None or task.cancelling() > 0


async def run_shielded(work: Awaitable[T]) -> T:
    """Await `work` and return its result, without passing cancellation on to it.

    A canceled caller still waits for the work to finish, so nothing keeps running in the background. An error of
    the work then has no receiver, and is logged.
    """
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        error = None if task.cancelled() else task.exception()
        if error is not None:
            trace = None if isinstance(error, FairleadError) else error
            _log.warning("work failed after its caller was canceled: %s", error, exc_info=trace)
        raise
