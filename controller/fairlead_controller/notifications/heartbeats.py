"""Requests the heartbeat URLs, so that an outside service can report that Fairlead cannot notify.

That covers the loss of all servers, a notifier that completes no round, and the failure of every destination.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress

from fairlead_controller.api.core import Core
from fairlead_controller.notifications.delivery import record_outcomes, request_heartbeat
from fairlead_controller.notifications.notifier import Notifier
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.wiring.ports import Sessions
from fairlead_wire.protocol.notifications import Outcome

INTERVAL_SECONDS = 60.0
MAX_IDLE_INTERVALS = 3
"""The notifier has stopped if it completes no round in this many intervals."""
_STOPPED = "The heartbeat is withheld, because the controller's notifier has stopped. Check the controller's log."
_BLOCKED = "The heartbeat is withheld, because no destination accepts messages."


class Heartbeats:
    """The background worker that requests the heartbeat URLs."""

    def __init__(self, core: Core, sessions: Sessions, notifier: Notifier) -> None:
        self._core = core
        self._sessions = sessions
        self._notifier = notifier
        self._round_counts: deque[int] = deque(maxlen=MAX_IDLE_INTERVALS + 1)

    async def run(self) -> None:
        """Request every heartbeat URL once per interval, until canceled."""
        while True:
            await asyncio.gather(self.send(), asyncio.sleep(INTERVAL_SECONDS))

    async def send(self) -> None:
        """Request every heartbeat URL. A restored copy without nodes must not hide the loss of the original."""
        obstacle = self._find_obstacle()
        store = self._core.store
        settings, fleet = await store.read(lambda stored: (stored.notifications.get_settings(), stored.fleets.get()))
        if fleet is None or (fleet.restored_at and not self._sessions.get_connected_ids()):
            return
        heartbeats = [item for item in settings.destinations if item.is_heartbeat]
        outcomes = dict.fromkeys(heartbeats, Outcome(obstacle))
        if not obstacle:
            results = await asyncio.gather(*(request_heartbeat(item.url) for item in heartbeats))
            outcomes = dict(zip(heartbeats, results, strict=True))
        if any(item.failure != outcome.error for item, outcome in outcomes.items()):
            with suppress(StorageFault):
                await store.write(lambda stored: record_outcomes(stored, outcomes, self._core.clock.now()))

    def _find_obstacle(self) -> str:
        """Return why Fairlead cannot notify, or an empty string. Call this once per interval."""
        counts = self._round_counts
        counts.append(self._notifier.completed_rounds)
        if len(counts) == counts.maxlen and counts[0] == counts[-1]:
            return _STOPPED
        return _BLOCKED if self._notifier.is_blocked else ""
