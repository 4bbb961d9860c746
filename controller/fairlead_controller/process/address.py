"""Changes the address that the controller advertises in join commands, invitations, contexts and image names.

This works on a stopped controller, and replaces all endpoints. The ports are those on which the controller listens.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetAddresses, FleetRecord
from fairlead_controller.process.setup import make_local_audit_line, read_fleet_and_ca
from fairlead_controller.store import opening
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.config import FLEET_PORT, format_endpoint
from fairlead_controller.wiring.ports import Clock


def check_host(host: str) -> None:
    """Raise `Invalid` unless the text is a hostname or an IP address."""
    format_endpoint(host, FLEET_PORT)


async def set_address(data_dir: Path, host: str, key: KeySource | None, clock: Clock) -> FleetRecord:
    """Store a new address and return the fleet. Raises `Refused` while a controller uses the database."""
    check_host(host)
    store = opening.open_exclusive(opening.DatabaseLocation(data_dir), key)
    try:
        return await store.write(
            lambda repositories: store_address(
                repositories, read_fleet_and_ca(repositories, data_dir)[0], host, clock.now()
            )
        )
    finally:
        await store.close()


def store_address(repositories: Repositories, fleet: FleetRecord, host: str, now: float) -> FleetRecord:
    """Replace the fleet's endpoints with one at this host, and return the new record."""
    enrollment_port, fleet_port = fleet.listen_ports
    moved = replace(
        fleet,
        enrolment_endpoint=format_endpoint(host, enrollment_port),
        fleet_endpoint=format_endpoint(host, fleet_port),
        addresses=FleetAddresses(
            listen_ports=fleet.listen_ports if fleet.has_endpoint_list else None,
            takeover_host=fleet.addresses.takeover_host,
        ),
    )
    if moved != fleet:
        repositories.fleets.put(moved)
        message = f"Changed the controller's address from {fleet.fleet_endpoint} to {moved.fleet_endpoint}."
        repositories.events.append(Event("address-changed", message), now)
        repositories.audit.append(make_local_audit_line("set-address", moved.fleet_endpoint), now)
    return moved


def choose_dashboard_host(fleet: FleetRecord, own_host: str) -> str:
    """Return the dashboard's default host: the first endpoint, unless that is the address of another controller."""
    return fleet.resolve_host(fleet.endpoints[0].host, own_host)


def describe_new_address(fleet: FleetRecord) -> str:
    """Return the new address, and the steps that point existing agents and contexts to it."""
    return (
        f"The controller's address is now {fleet.fleet_endpoint}.\n"
        "Agents and contexts that still reach the controller at a known address keep working.\n"
        "For the other nodes, run `fairlead node reconnect HOST...`, "
        f"or recreate the agent's container with `--controller {fleet.enrolment_endpoint}`.\n"
        f'In each other context file, set "endpoint" to "{fleet.fleet_endpoint}", or create a new context with '
        "`fairlead-controller admin-cert`."
    )
