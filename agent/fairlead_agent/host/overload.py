"""Detects that the server is short of CPU, memory or disk I/O, so that work on it takes much longer than usual.

For the CPU, the agent measures how long its own thread waits in the run queue. CPU usage and CPU pressure are also high
on a busy server that still runs its components on time, and they miss the CPU quota of a container.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from math import inf
from pathlib import Path

from fairlead_agent.timeouts import extend_timeouts_while

SAMPLE_SECONDS = 5.0
HOLD_SECONDS = 30.0
"""How long a server counts as overloaded after the last such sample. Its components need time to catch up."""
MAX_CPU_WAIT_RATIO = 4.0
"""How many times longer a thread may wait for a CPU than it runs."""
MIN_CPU_WAIT_SECONDS = 0.05
"""An idle agent runs so briefly that a few time slices of other processes would exceed the ratio."""
MAX_STALL_PERCENT = 30.0
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class CpuTimes:
    """How many seconds a thread has run, and has waited for a CPU."""

    running: float = 0.0
    waiting: float = 0.0

    def is_starved_since(self, earlier: CpuTimes) -> bool:
        """Return whether the thread has mostly waited for a CPU since an earlier measurement."""
        waited = self.waiting - earlier.waiting
        return waited > max(MIN_CPU_WAIT_SECONDS, MAX_CPU_WAIT_RATIO * (self.running - earlier.running))


def read_cpu_times(proc: Path) -> CpuTimes:
    """Return the scheduler statistics of the calling thread, which are zero if the kernel has none."""
    try:
        running_ns, waiting_ns, *_ = (proc / "thread-self/schedstat").read_text().split()
        return CpuTimes(int(running_ns) / 1e9, int(waiting_ns) / 1e9)
    except (OSError, ValueError):
        return CpuTimes()


def is_stalled(proc: Path, tasks: str, average: str) -> bool:
    """Return whether "some" or "full" (all) tasks wait for memory or I/O, on an average such as "avg10".

    This reads the pressure stall information (PSI), which some kernels do not provide.
    """
    for resource in ("memory", "io"):
        try:
            text = (proc / "pressure" / resource).read_text()
        except OSError:
            continue
        stall = re.search(rf"^{tasks} .*{average}=([\d.]+)", text, re.MULTILINE)
        if stall and float(stall[1]) > MAX_STALL_PERCENT:
            return True
    return False


class OverloadMonitor:
    """Samples the server's load. `monotonic` is the clock of the agent's loop."""

    def __init__(self, monotonic: Callable[[], float], proc: Path = Path("/proc")) -> None:
        self._monotonic = monotonic
        self._proc = proc
        self._cpu_times = CpuTimes()
        self._overloaded_until = -inf

    def is_overloaded(self) -> bool:
        """Return whether a recent sample has found the server overloaded."""
        return self._monotonic() < self._overloaded_until

    async def run(self, report: Callable[[float], None]) -> None:
        """Sample until canceled, and report until when the server counts as overloaded.

        The first sample covers the start of the agent, so the result is known before its first session.
        """
        while True:
            if self._sample():
                if not self.is_overloaded():
                    _log.info("the server is short of CPU, memory or disk I/O, so timeouts are extended")
                self._overloaded_until = self._monotonic() + HOLD_SECONDS
                report(self._overloaded_until)
            await asyncio.sleep(SAMPLE_SECONDS - self._monotonic() % SAMPLE_SECONDS)  # wakes with the health probes

    def _sample(self) -> bool:
        earlier = self._cpu_times
        self._cpu_times = read_cpu_times(self._proc)
        return self._cpu_times.is_starved_since(earlier) or is_stalled(self._proc, "some", "avg10")


async def run_with_flexible_timeouts(work: Awaitable[None]) -> None:
    """Run the work of a helper process, such as the updater, with timeouts that an overload extends."""
    monitor = OverloadMonitor(time.monotonic)
    sampling = asyncio.create_task(monitor.run(lambda until: None))
    try:
        with extend_timeouts_while(monitor.is_overloaded):
            await work
    finally:
        sampling.cancel()
