"""Tracks the nodes that have reconnected, but whose stored observations are still from before their outage.

A returning node is current once it has reported each of its components again, and those reports are written. The
wait for the reports has a timeout. The wait for the write has none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import NodeObservations
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class _Return:
    unreported: set[str]
    timer: asyncio.TimerHandle
    on_current: Callable[[], None]


class ReturningNodes:
    """The nodes whose health is unknown, although they are connected again."""

    def __init__(self, has_unwritten: Callable[[str], bool]) -> None:
        self._has_unwritten = has_unwritten
        self._returns: dict[str, _Return] = {}

    def add(self, node_id: str, stored: NodeObservations, timeout: float, on_current: Callable[[], None]) -> None:
        """Record that a node has reconnected. `on_current` is called when its observations count again."""
        if previous := self._returns.pop(node_id, None):
            previous.timer.cancel()
        if healthy := _list_healthy_components(stored):
            timer = asyncio.get_running_loop().call_later(timeout, self._expire, node_id)
            self._returns[node_id] = _Return(healthy, timer, on_current)

    def record_progress(self, node_id: str, reported: Sequence[Observation] = ()) -> None:
        """Record that a node has sent observations, or that some of its observations were written."""
        if (returning := self._returns.get(node_id)) is None:
            return
        returning.unreported.difference_update(item.name for item in reported if item.subject is Subject.TASK)
        if not returning.unreported and not self._has_unwritten(node_id):
            self._returns.pop(node_id).timer.cancel()
            returning.on_current()

    def get_ids(self) -> frozenset[str]:
        """Return the IDs of the nodes whose observations are outdated."""
        return frozenset(self._returns)

    def close(self) -> None:
        """Cancel all timeouts."""
        while self._returns:
            self._returns.popitem()[1].timer.cancel()

    def _expire(self, node_id: str) -> None:
        self._returns[node_id].unreported.clear()
        self.record_progress(node_id)


def _list_healthy_components(stored: NodeObservations) -> set[str]:
    return {item.name for item in stored.values() if item.subject is Subject.TASK and item.state is TaskState.HEALTHY}
