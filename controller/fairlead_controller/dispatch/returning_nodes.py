"""Tracks the nodes that have reconnected, but whose stored observations are still from before their outage.

A node *returns* with its session, *reports* with its first batch of observations, and is current once that batch is
written. An agent with nothing to report sends no batch, so a timeout also ends the state.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class _Return:
    timer: asyncio.TimerHandle
    on_current: Callable[[], None]
    has_reported: bool = False


class ReturningNodes:
    """The nodes whose health is unknown, although they are connected again."""

    def __init__(self) -> None:
        self._returns: dict[str, _Return] = {}

    def add(self, node_id: str, timeout: float, on_current: Callable[[], None]) -> None:
        """Record that a node has reconnected. `on_current` is called when its observations count again."""
        self._finish(node_id)
        timer = asyncio.get_running_loop().call_later(timeout, self._finish, node_id)
        self._returns[node_id] = _Return(timer, on_current)

    def record_report(self, node_id: str) -> None:
        """Record that a node has sent observations."""
        if node_id in self._returns:
            self._returns[node_id].has_reported = True

    def record_write(self, node_id: str) -> None:
        """Record that all observations that a node has sent are visible."""
        if node_id in self._returns and self._returns[node_id].has_reported:
            self._finish(node_id)

    def get_ids(self) -> frozenset[str]:
        """Return the IDs of the nodes whose observations are outdated."""
        return frozenset(self._returns)

    def close(self) -> None:
        """Cancel all timeouts."""
        while self._returns:
            self._returns.popitem()[1].timer.cancel()

    def _finish(self, node_id: str) -> None:
        if finished := self._returns.pop(node_id, None):
            finished.timer.cancel()
            finished.on_current()
