"""Keeps the seeds' lists of enrolled nodes current, and tracks the seeds that ignore their list.

A seed is *restricted* or *unrestricted*, as its agent last reported. Each message restarts the agent's work on its
seed, so a seed that is still starting gets no updates. It gets the current list after its first report.

Many nodes can join at once. One task therefore sends a change immediately, and combines the changes of the next second.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.node import Node

MIN_UPDATE_INTERVAL_SECONDS = 1.0


class SeedAccess:
    """Tracks which seeds serve only enrolled nodes. `notify(node_ids)` sends the current list to those seeds."""

    def __init__(self, background: BackgroundTasks, notify: Callable[[Collection[str]], None]) -> None:
        self._background = background
        self._notify = notify
        self._known_ids: frozenset[str] = frozenset()
        self._is_restricted: dict[str, bool] = {}
        self._is_due = False
        self._is_sending = False

    def record_report(self, node_id: str, is_restricted: bool) -> None:
        """Record whether a node's seed enforces its list."""
        if is_restricted and not self._is_restricted.get(node_id):
            self._notify([node_id])
        self._is_restricted[node_id] = is_restricted

    def update(self, nodes: Collection[Node], may_run_seed: Callable[[Node], bool]) -> None:
        """Discard the reports of former seeds, and update the other seeds if nodes have joined or left."""
        seed_ids = {node.id for node in nodes if node.id in self._is_restricted and may_run_seed(node)}
        self._is_restricted = {node_id: self._is_restricted[node_id] for node_id in seed_ids}
        known_ids = frozenset(list_allowed_ids(nodes))
        if known_ids == self._known_ids:
            return
        self._known_ids = known_ids
        self._is_due = any(self._is_restricted.values())
        if self._is_due and not self._is_sending:
            self._is_sending = True
            self._background.start(self._send_updates(), "send the enrolled nodes to the seeds")

    def is_allowed(self, node_id: str) -> bool:
        """Return whether the latest `update` has included the node."""
        return node_id in self._known_ids

    def list_unrestricted_ids(self) -> list[str]:
        """Return the IDs of the nodes whose seeds also serve other clients."""
        return [node_id for node_id, is_restricted in self._is_restricted.items() if not is_restricted]

    async def _send_updates(self) -> None:
        try:
            while self._is_due:
                self._is_due = False
                self._notify([node_id for node_id, is_restricted in self._is_restricted.items() if is_restricted])
                await asyncio.sleep(MIN_UPDATE_INTERVAL_SECONDS)
        finally:
            self._is_sending = False


def list_allowed_ids(nodes: Iterable[Node]) -> list[str]:
    """Return the IDs of the nodes that may pull from a seed."""
    return [node.id for node in nodes if not node.revoked]
