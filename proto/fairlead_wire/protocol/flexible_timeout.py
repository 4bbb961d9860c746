"""A timeout that is extended while a server is slow, even if it became slow after the work had started."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from fairlead_wire.protocol.slowness import extend_timeout


@asynccontextmanager
async def timeout_unless_slow(seconds: float, is_slow: Callable[[], bool]) -> AsyncIterator[None]:
    """Raise `TimeoutError` after `seconds`, or after a later multiple of that time if `is_slow` returns True."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def expire_or_extend() -> None:
        nonlocal timer
        if is_slow():
            timer = loop.call_later(seconds, expire_or_extend)
        elif not timeout.expired():
            timeout.reschedule(loop.time())

    async with asyncio.timeout(extend_timeout(seconds)) as timeout:
        timer = loop.call_later(seconds, expire_or_extend)
        try:
            yield
        finally:
            timer.cancel()
