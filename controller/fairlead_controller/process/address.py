"""Changes the address that the controller advertises in join commands, invitations, contexts and image names.

The ports stay the same, because each agent keeps the fleet port that it received when it enrolled.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from fairlead_controller.config import FLEET_PORT, format_endpoint, parse_endpoint_port
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.ports import Clock
from fairlead_controller.process.setup import make_local_audit_line, read_fleet_and_ca
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite_store import SqliteStore


def check_host(host: str) -> None:
    """Raise `Invalid` unless the text is a hostname or an IP address."""
    format_endpoint(host, FLEET_PORT)


async def set_address(data_dir: Path, host: str, key: KeySource | None, clock: Clock) -> FleetRecord:
    """Store a new address and return the fleet. Raises `Refused` while a controller uses the data directory."""
    check_host(host)
    store = SqliteStore.open_exclusive(data_dir, key)
    try:
        return await store.write(
            lambda repositories: store_address(
                repositories, read_fleet_and_ca(repositories, data_dir)[0], host, clock.now()
            )
        )
    finally:
        await store.close()


def store_address(repositories: Repositories, fleet: FleetRecord, host: str, now: float) -> FleetRecord:
    """Replace the host in the fleet's endpoints, and return the new record."""
    moved = replace(
        fleet,
        enrolment_endpoint=format_endpoint(host, parse_endpoint_port(fleet.enrolment_endpoint)),
        fleet_endpoint=format_endpoint(host, parse_endpoint_port(fleet.fleet_endpoint)),
    )
    if moved != fleet:
        repositories.fleets.put(moved)
        message = f"Changed the controller's address from {fleet.fleet_endpoint} to {moved.fleet_endpoint}."
        repositories.events.append(Event("address-changed", message), now)
        repositories.audit.append(make_local_audit_line("set-address", moved.fleet_endpoint), now)
    return moved


def describe_new_address(fleet: FleetRecord) -> str:
    """Return the new address, and the steps that point existing agents and contexts to it."""
    return (
        f"The controller's address is now {fleet.fleet_endpoint}.\n"
        f"On each existing node, recreate the agent's container with `--controller {fleet.enrolment_endpoint}`.\n"
        f'In each existing context file, set "endpoint" to "{fleet.fleet_endpoint}", or create a new context with '
        "`fairlead-controller admin-cert`."
    )
