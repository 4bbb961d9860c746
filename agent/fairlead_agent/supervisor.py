"""Restarts background tasks of the agent after unexpected errors, so that one failure does not stop the rest."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from fairlead_wire.util.cancellation import is_cancelled

RESTART_DELAY_SECONDS = 15.0
_log = logging.getLogger(__name__)


async def supervise(
    name: str,
    work: Callable[[], Awaitable[None]],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> None:
    """Run a long-lived coroutine until canceled, and restart it after any exception.

    The reconciliation of containers, mounts and files continues in the meantime. If the whole agent exited instead,
    Docker would restart it into the same error and interrupt the work in progress each time.
    """
    while True:
        try:
            await work()
        except asyncio.CancelledError:
            if is_cancelled():
                raise
            _log.warning(
                "background task '%s' was canceled unexpectedly, restarting in %.0f s", name, RESTART_DELAY_SECONDS
            )
        except Exception:
            _log.exception(
                "background task '%s' failed unexpectedly, restarting in %.0f s", name, RESTART_DELAY_SECONDS
            )
        await sleep(RESTART_DELAY_SECONDS)


async def wait_for_first(*waits: Awaitable[None]) -> None:
    """Wait until one of the awaitables completes or raises, and cancel the others."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
