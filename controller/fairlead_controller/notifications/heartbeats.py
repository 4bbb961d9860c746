"""Requests the heartbeat URLs, so that an outside service can report the loss of all servers."""

from __future__ import annotations

import asyncio

from fairlead_controller.api.core import Core
from fairlead_controller.notifications.delivery import record_errors, request_heartbeat
from fairlead_controller.wiring.ports import Sessions

INTERVAL_SECONDS = 60.0


async def send_heartbeats_forever(core: Core, sessions: Sessions) -> None:
    """Request every heartbeat URL once per interval, until canceled."""
    while True:
        await asyncio.gather(send_heartbeats(core, sessions), asyncio.sleep(INTERVAL_SECONDS))


async def send_heartbeats(core: Core, sessions: Sessions) -> None:
    """Request every heartbeat URL. A restored copy without nodes must not hide the loss of the original."""
    settings, fleet = await core.store.read(lambda stored: (stored.notifications.get_settings(), stored.fleets.get()))
    if fleet is None or (fleet.restored_at and not sessions.get_connected_ids()):
        return
    heartbeats = [item for item in settings.destinations if item.is_heartbeat]
    outcomes = await asyncio.gather(*(request_heartbeat(item.url) for item in heartbeats))
    errors = {item: outcome.error for item, outcome in zip(heartbeats, outcomes, strict=True)}
    if any(item.failure != error for item, error in errors.items()):
        await core.store.write(lambda stored: record_errors(stored, errors, core.clock.now()))
