"""Tunes the process to serve thousands of agents."""

from __future__ import annotations

import asyncio
import ctypes
import gc
import resource
import sys
from contextlib import suppress

from fairlead_controller.plan.memo import sweep_memos
from fairlead_controller.store.port import Store
from fairlead_wire.errors import FairleadError

OPEN_FILES_LIMIT = 65_536
"""Each agent uses one descriptor, and a second after its first relay. systemd and newer Docker default to 1,024."""
GC_THRESHOLD = 50_000
"""Allocations between garbage collections. With Python's default of 700, all sessions are scanned too often."""
SWITCH_INTERVAL_SECONDS = 0.001
"""How long a thread waits for the GIL while another one computes. The event loop waits several times per message."""
MAX_MALLOC_ARENAS = 2
"""By default, glibc gives each thread its own heap, and memory that is free in one cannot be used by the others."""
TRIM_INTERVAL_SECONDS = 5.0
SWEEP_INTERVAL_SECONDS = 300.0
"""How long the results of a plan are kept at least, for the apply that usually follows."""
_M_ARENA_MAX = -8
_LIBC = ctypes.CDLL(None)


def raise_process_limits() -> None:
    """Raise the open file limit, and tune the garbage collector, the GIL and `malloc`. Call before threads start."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    desired = OPEN_FILES_LIMIT if hard == resource.RLIM_INFINITY else min(OPEN_FILES_LIMIT, hard)
    if 0 <= soft < desired:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (desired, hard))
    gc.set_threshold(GC_THRESHOLD)
    sys.setswitchinterval(SWITCH_INTERVAL_SECONDS)
    _call_glibc("mallopt", _M_ARENA_MAX, MAX_MALLOC_ARENAS)


async def release_memory_forever(store: Store) -> None:
    """Periodically drop obsolete planning results, and return freed memory to the operating system."""
    while True:
        for _ in range(round(SWEEP_INTERVAL_SECONDS / TRIM_INTERVAL_SECONDS)):
            await asyncio.sleep(TRIM_INTERVAL_SECONDS)
            await asyncio.to_thread(_call_glibc, "malloc_trim", 0)
        with suppress(FairleadError):  # the next sweep catches up
            clusters = await store.read(lambda repositories: repositories.clusters.all())
            sweep_memos({cluster.name: cluster.revision for cluster in clusters})


def _call_glibc(name: str, *arguments: int) -> None:
    """Call a function of the C library, unless it is a library without that function."""
    if (function := getattr(_LIBC, name, None)) is not None:
        function(*arguments)
