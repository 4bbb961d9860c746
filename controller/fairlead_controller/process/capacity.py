"""Tunes the process to serve thousands of agents."""

from __future__ import annotations

import asyncio
import gc
import resource
import sys
from collections.abc import Callable
from contextlib import suppress

from fairlead_controller.plan.memo import sweep_memos
from fairlead_controller.store.port import Store
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.heap import limit_arenas, trim_heap

OPEN_FILES_LIMIT = 65_536
"""Each agent uses one descriptor, and a second after its first relay. systemd and newer Docker default to 1,024."""
GC_THRESHOLD = 50_000
"""Allocations between garbage collections. With Python's default of 700, all sessions are scanned too often."""
GC_YOUNG_COLLECTIONS = 3
"""Collections of the youngest generation between those of the middle one. This limits the pause of the latter."""
GC_FULL_GROWTH = 1.5
MAX_BLOCKS_PER_NODE = 1_000
"""A connected node in a cluster needs about 650 memory blocks."""
MAX_SKIPPED_COLLECTIONS = 30
"""With one check per sweep, this is an hour."""
SMALL_FLEET_NODES = 500
_NEVER = 2**30
SWITCH_INTERVAL_SECONDS = 0.001
"""How long a thread waits for the GIL while another one computes. The event loop waits several times per message."""
MAX_MALLOC_ARENAS = 2
TRIM_INTERVAL_SECONDS = 5.0
SWEEP_INTERVAL_SECONDS = 120.0
"""How long the results of a plan are kept at least, for the apply that usually follows."""


def raise_process_limits() -> None:
    """Raise the open file limit, and tune the garbage collector, the GIL and `malloc`. Call before threads start."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    desired = OPEN_FILES_LIMIT if hard == resource.RLIM_INFINITY else min(OPEN_FILES_LIMIT, hard)
    if 0 <= soft < desired:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (desired, hard))
    gc.set_threshold(GC_THRESHOLD, GC_YOUNG_COLLECTIONS)
    sys.setswitchinterval(SWITCH_INTERVAL_SECONDS)
    limit_arenas(MAX_MALLOC_ARENAS)


class FullCollector:
    """Runs a full garbage collection if memory has grown by more than the fleet's nodes can explain.

    A full collection stops all threads while it scans every session and assignment, about a second for 5,000 nodes.
    Python would start one whenever a quarter of the objects is new, although reference counting frees nearly all.

    A small fleet also gets a periodic collection, because a manifest of any size counts as one block.
    """

    def __init__(self, count_blocks: Callable[[], int] = sys.getallocatedblocks) -> None:
        self._count_blocks = count_blocks
        self._initial_blocks = self._surviving_blocks = count_blocks()
        self._skipped_count = 0

    def collect_if_due(self, node_count: int) -> bool:
        """Collect all generations if there is probably much garbage, and return whether that was the case."""
        limit = max(
            GC_FULL_GROWTH * self._surviving_blocks,
            GC_FULL_GROWTH * self._initial_blocks + MAX_BLOCKS_PER_NODE * node_count,
        )
        is_overdue = node_count <= SMALL_FLEET_NODES and self._skipped_count >= MAX_SKIPPED_COLLECTIONS
        if self._count_blocks() <= limit and not is_overdue:
            self._skipped_count += 1
            return False
        self._skipped_count = 0
        gc.collect()
        self._surviving_blocks = self._count_blocks()
        return True


async def trim_memory_forever(store: Store) -> None:
    """Periodically drop obsolete planning results and garbage, and return freed memory to the operating system."""
    thresholds = gc.get_threshold()
    collector = FullCollector()
    gc.set_threshold(*thresholds[:2], _NEVER)
    try:
        while True:
            for _ in range(round(SWEEP_INTERVAL_SECONDS / TRIM_INTERVAL_SECONDS)):
                await asyncio.sleep(TRIM_INTERVAL_SECONDS)
                await asyncio.to_thread(trim_heap)
            with suppress(FairleadError):  # the next sweep catches up
                clusters, nodes = await store.read(
                    lambda repositories: (repositories.clusters.all(), repositories.nodes.all())
                )
                sweep_memos({cluster.name: cluster.revision for cluster in clusters})
                collector.collect_if_due(len(nodes))
    finally:
        gc.set_threshold(*thresholds)
