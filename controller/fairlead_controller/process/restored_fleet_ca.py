"""Keeps the current fleet CA when the database is replaced with a backup from before or during a CA rotation.

Otherwise the restore would lock out all agents and users, and would trust a dropped CA again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FLEET
from fairlead_controller.model.security.fleet_ca import CaHolder, FleetCaRotation
from fairlead_controller.pki.fleet_trust import NEXT_CA, FleetTrust, read_trust
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_wire.errors import FairleadError


@dataclass(frozen=True)
class FleetCaState:
    """The fleet CAs of a database, with its latest rotation and the holders that the rotation tracks."""

    trust: FleetTrust
    holders: Mapping[str, CaHolder]


async def read_fleet_ca_state(data_dir: Path, key: KeySource | None) -> FleetCaState | None:
    """Return the fleet CAs of the database that is about to be replaced, or None if it is missing or unreadable."""
    try:
        store = SqliteStore.open_shared(data_dir, key)
        try:
            return await store.read(lambda stored: FleetCaState(read_trust(stored), stored.fleet_ca.get_holders()))
        finally:
            await store.close()
    except (FairleadError, ValueError):
        return None


def keep_newer_fleet_ca(repositories: Repositories, current: FleetCaState | None, now: float) -> None:
    """Replace the fleet CAs in a restored database with `current`, if that has a later step of a rotation."""
    rotation, restored = current.trust.rotation if current else None, repositories.fleet_ca.get_rotation()
    if current is None or rotation is None or (restored is not None and _get_order(restored) >= _get_order(rotation)):
        return
    repositories.cas.put(current.trust.serving)
    repositories.cas.remove(FLEET, NEXT_CA)
    if current.trust.next is not None:
        repositories.cas.put(current.trust.next)
    repositories.fleet_ca.put_rotation(rotation)
    repositories.fleet_ca.remove_holders(repositories.fleet_ca.get_holders())
    repositories.fleet_ca.put_holders(current.holders.values())
    message = "Kept the fleet CA of the replaced database, because it was rotated after the backup."
    repositories.events.append(Event("fleet-ca-kept", message), now)


def _get_order(rotation: FleetCaRotation) -> tuple[float, bool, float]:
    return rotation.started_at, rotation.is_dropped, rotation.phase_started_at
