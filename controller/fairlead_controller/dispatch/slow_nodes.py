"""Tracks the nodes that are running but slow. The controller waits longer for them before it fails an operation.

A node is slow if its agent reports an overload, or sends another message while its heartbeat is late. The second sign
also finds a slow clock, which the agent cannot notice, and a stall of the controller itself. A node that has failed
sends nothing, so it never becomes slow.
"""

from __future__ import annotations

import asyncio

HOLD_SECONDS = 120.0
"""How long a node counts as slow after the last sign. This includes a restart of its agent."""


class SlowNodes:
    """The nodes with a recent sign of slowness. Times are on the event loop's monotonic clock."""

    def __init__(self) -> None:
        self._slow_until: dict[str, float] = {}

    def add(self, node_id: str) -> None:
        """Record a sign that the node is slow."""
        self._slow_until[node_id] = asyncio.get_running_loop().time() + HOLD_SECONDS

    def is_slow(self, node_id: str) -> bool:
        """Return whether the node has recently shown a sign of slowness."""
        return node_id in self._slow_until and asyncio.get_running_loop().time() < self._slow_until[node_id]

    def get_ids(self) -> frozenset[str]:
        """Return the IDs of all slow nodes, and discard the expired records."""
        self._slow_until = {node_id: until for node_id, until in self._slow_until.items() if self.is_slow(node_id)}
        return frozenset(self._slow_until)
