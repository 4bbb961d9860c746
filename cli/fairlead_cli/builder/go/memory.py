"""Fits Go's compilers and linkers into the machine's memory."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

_RESERVED_MIB, _MIN_PROCESS_MIB, _MAX_PROCESS_MIB = 1024, 1536, 3072
_MAX_CPUS_WITHOUT_THREADS = 2
"""Threads cost CPU time. They only help if CPUs would otherwise wait for one large package."""


@dataclass(frozen=True)
class MemoryPlan:
    """The number of processes of one `go build`, their soft memory limit, and whether several modules build at once.

    With `collects_only_at_limit`, most compilers exit without collecting garbage. `threads` applies to each compiler.
    """

    processes: int
    limit_mib: int
    allows_parallel_modules: bool
    collects_only_at_limit: bool
    threads: int


def plan_memory(total_mib: int, cpus: int) -> MemoryPlan:
    """Return the fastest settings that fit. A process exceeds its limit if its live data does."""
    usable = max(total_mib - _RESERVED_MIB, _MIN_PROCESS_MIB)
    processes = min(cpus, usable // _MIN_PROCESS_MIB)
    share = usable // processes
    limit = min(share * 3 // 4, _MAX_PROCESS_MIB)
    allows_parallel_modules = share >= 2 * _MAX_PROCESS_MIB
    all_processes = (processes + 1) * (2 if allows_parallel_modules else 1)  # including the `go` commands
    keeps_cpus_busy = processes == cpus <= _MAX_CPUS_WITHOUT_THREADS
    return MemoryPlan(
        processes,
        limit,
        allows_parallel_modules,
        collects_only_at_limit=all_processes * limit <= usable,
        threads=1 if keeps_cpus_busy else cpus,
    )


def plan_local_memory() -> MemoryPlan:
    """Return the plan for this Linux machine."""
    total_kib = int(Path("/proc/meminfo").read_text(encoding="ascii").split()[1])
    return plan_memory(total_kib // 1024, len(os.sched_getaffinity(0)))
