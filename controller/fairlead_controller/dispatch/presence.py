"""Tracks agent heartbeats. Three missed heartbeats make a node unreachable, unless it shows other signs of life.

Each present node has one timer. A message only moves the node's deadline, which is cheaper than replacing the timer. A
timer that fires before the deadline starts again. If the controller itself stalls, timers fire late while heartbeats
are still unread. The affected nodes then get one extension, so that a stall does not make the whole fleet unreachable.

Halfway to its deadline, a silent node is pinged. An agent whose clock is slow sends few heartbeats, but responds at
once. An agent that gets too little CPU to do either has more time, while its server keeps the connection open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from math import inf
from types import MappingProxyType

from fairlead_wire.protocol.slowness import extend_timeout

STALL_THRESHOLD_SECONDS = 1.0
"""A timer that fires later than this shows that the controller itself stalled, so heartbeats may still be unread."""
CATCH_UP_SECONDS = 10.0
RECHECK_SECONDS = 1.0
LATE_FRACTION = 0.5
"""The part of a node's timeout after which its heartbeat is late."""


class PresenceTracker:
    """Tracks which nodes have sent a message before their heartbeat deadline.

    `on_lost(node_id)` is called once each time a node misses its deadline, unless `may_wait(node_id)` extends it.
    `ping(node_id)` is called when a node is late. Deadlines use the event loop's monotonic clock.
    """

    def __init__(
        self,
        now: Callable[[], float],
        on_lost: Callable[[str], None],
        ping: Callable[[str], None] = lambda node_id: None,
        may_wait: Callable[[str], bool] = lambda node_id: False,
    ) -> None:
        self._now = now
        self._on_lost = on_lost
        self._ping = ping
        self._may_wait = may_wait
        self._latest: dict[str, tuple[float, float]] = {}
        """The monotonic time of each node's last message, and the timeout for its next one."""
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._last_seen: dict[str, float] = {}
        self._present_ids: frozenset[str] | None = None
        self._silent_ids: set[str] = set()
        self._caught_up_at = -inf

    def record_message(self, node_id: str, timeout: float) -> None:
        """Record a message from a node and set the deadline for its next message to `timeout` seconds from now."""
        loop = asyncio.get_running_loop()
        self._last_seen[node_id] = self._now()
        self._latest[node_id] = (loop.time(), timeout)
        self._silent_ids.discard(node_id)
        if node_id not in self._timers:
            self._present_ids = None
            self._timers[node_id] = loop.call_later(timeout * LATE_FRACTION, self._check_deadline, node_id)

    def get_present_ids(self) -> frozenset[str]:
        """Return the IDs of the nodes that have not missed their deadline. The set is reused until it changes."""
        if self._present_ids is None:
            self._present_ids = frozenset(self._timers)
        return self._present_ids

    def get_silent_ids(self) -> frozenset[str]:
        """Return the IDs of the nodes that are present only because `may_wait` has extended their deadline."""
        return frozenset(self._silent_ids)

    def is_present(self, node_id: str) -> bool:
        """Return whether the node has sent a message and has not missed its deadline since."""
        return node_id in self._timers

    def get_last_seen(self) -> Mapping[str, float]:
        """Return a live view of the Unix time of each node's last message."""
        return MappingProxyType(self._last_seen)

    def forget(self, node_id: str) -> None:
        """Stop tracking a node, without calling `on_lost`."""
        if (timer := self._timers.pop(node_id, None)) is not None:
            timer.cancel()
        self._last_seen.pop(node_id, None)
        self._latest.pop(node_id, None)
        self._silent_ids.discard(node_id)
        self._present_ids = None

    def close(self) -> None:
        """Cancel all deadline timers."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._present_ids = None

    def _check_deadline(self, node_id: str, was_extended: bool = False) -> None:
        """Report the node as lost if its deadline has passed, or else restart its timer.

        After a stall of the controller, the node gets one extension of `CATCH_UP_SECONDS`.
        """
        loop = asyncio.get_running_loop()
        if loop.time() > self._timers[node_id].when() + STALL_THRESHOLD_SECONDS:
            self._caught_up_at = loop.time() + CATCH_UP_SECONDS
        # The loop can run a timer slightly early.
        now = max(loop.time(), self._timers[node_id].when())
        seen_at, timeout = self._latest[node_id]
        late_at = seen_at + timeout * LATE_FRACTION
        if now < late_at:
            self._timers[node_id] = loop.call_at(late_at, self._check_deadline, node_id)
            return
        if now < seen_at + timeout:
            self._ping(node_id)
            self._timers[node_id] = loop.call_at(seen_at + timeout, self._check_deadline, node_id)
            return
        if now < seen_at + extend_timeout(timeout) and self._may_wait(node_id):
            self._silent_ids.add(node_id)
            self._timers[node_id] = loop.call_later(RECHECK_SECONDS, self._check_deadline, node_id)
            return
        if not was_extended and loop.time() < self._caught_up_at:
            self._timers[node_id] = loop.call_later(CATCH_UP_SECONDS, self._check_deadline, node_id, True)
            return
        del self._timers[node_id]
        self._silent_ids.discard(node_id)
        self._present_ids = None
        self._on_lost(node_id)
