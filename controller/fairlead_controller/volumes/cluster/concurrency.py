"""Runs the same step for several volumes or nodes at once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from typing import TypeVar

from fairlead_wire.util.cancellation import run_shielded

T = TypeVar("T")


async def run_all(steps: Iterable[Awaitable[object]]) -> None:
    """Run all steps to their end, and then raise the first error."""
    for result in await asyncio.gather(*steps, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def run_together(steps: Iterable[Awaitable[T]]) -> list[T]:
    """Return the results of all steps. The first error cancels the others, and is raised when they have ended."""
    tasks = [asyncio.ensure_future(step) for step in steps]
    try:
        return await asyncio.gather(*tasks)
    finally:
        if running := [task for task in tasks if task.cancel()]:
            await run_shielded(asyncio.wait(running))
