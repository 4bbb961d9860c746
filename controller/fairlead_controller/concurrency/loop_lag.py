"""Measures event loop lag: how long heartbeats and API calls wait for other work in the controller."""

from __future__ import annotations

import asyncio
from collections import deque

import structlog

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 0.1
WINDOW_SECONDS = 60.0
STALL_SECONDS = 1.0


class LoopLagMonitor:
    """Measures how late a periodic timer fires. `stalls` counts the delays of more than `STALL_SECONDS`."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque()
        self.stalls = 0

    @property
    def max_lag_seconds(self) -> float:
        """The longest delay in the last `WINDOW_SECONDS`."""
        return max((lag for _, lag in self._samples), default=0.0)

    async def run(self) -> None:
        """Measure the lag until the task is canceled."""
        now = asyncio.get_running_loop().time
        while True:
            due = now() + INTERVAL_SECONDS
            await asyncio.sleep(INTERVAL_SECONDS)
            self._record(now(), max(0.0, now() - due))

    def _record(self, at: float, lag: float) -> None:
        self._samples.append((at, lag))
        while self._samples[0][0] < at - WINDOW_SECONDS:
            self._samples.popleft()
        if lag > STALL_SECONDS:
            self.stalls += 1
            _log.warning("the event loop was blocked, which delays heartbeats and API calls", seconds=round(lag, 1))
