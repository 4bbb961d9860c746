"""Runs concurrent work in the agent: supervised background tasks, and waits that race each other."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable

from fairlead_wire.util.supervisor import Supervisor

_log = logging.getLogger(__name__)


def create_supervisor() -> Supervisor:
    """Create a supervisor that writes to the agent's log."""
    return Supervisor(_log_restart)


def _log_restart(name: str, error: BaseException) -> None:
    _log.error("background task '%s' failed, restarting", name, exc_info=error)


async def wait_for_first(*waits: Awaitable[None]) -> None:
    """Wait until one of the awaitables completes or raises, and cancel the others."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
