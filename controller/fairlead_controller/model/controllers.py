"""The controllers of a fleet, and the high availability (HA) status that follows from them."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class ControllerRole(StrEnum):
    """The role of a controller. `MISSING` is derived from the time of the last report, and is never stored."""

    LEADER = "leader"
    STANDBY = "standby"
    STOPPED = "stopped"
    MISSING = "missing"

    @property
    def is_running(self) -> bool:
        """Whether a controller with this role is the leader or waits to become the leader."""
        return self in (ControllerRole.LEADER, ControllerRole.STANDBY)


@dataclass(frozen=True)
class ControllerRecord:
    """One controller process. Times are Unix times by the database's clock.

    - `instance`: a random ID of the process. A restarted controller has the same name and a new instance.
    - `address`: the advertised host, or empty.
    - `schema`: the database schema revision that the controller's version requires.
    - `shared_dir_id`: identifies the storage behind the controller's `--shared-dir`.
    - `since`: the time since which the process has had its role.
    - `elected_at`: the time at which the process became the leader, or 0 if it never did.
    """

    instance: str
    name: str
    address: str = ""
    version: str = ""
    schema: str = ""
    shared_dir_id: str = ""
    role: ControllerRole = ControllerRole.STANDBY
    started_at: float = 0.0
    since: float = 0.0
    last_seen: float = 0.0
    elected_at: float = 0.0


@dataclass(frozen=True)
class ControllerSurvey:
    """The stored controllers, as read at the database's time `now`."""

    records: tuple[ControllerRecord, ...]
    now: float
    lost_writes: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True)
class HighAvailabilityStatus:
    """The controllers with their current roles, leader first.

    `is_synchronous` is whether every commit waits for a replica. It is None on SQLite and while it is unknown.
    """

    controllers: tuple[ControllerRecord, ...] = ()
    uses_postgres: bool = False
    is_synchronous: bool | None = None
    lost_writes: tuple[tuple[str, str], ...] = ()
    """The start and end of each recent period whose changes the database has lost."""
    is_server_unverified: bool = False
    """Whether the leader connects to PostgreSQL over a network without verifying the server's certificate."""
    network_filesystem: str = ""
    """The type of the network file system that stores the SQLite database, or empty."""

    def list_with_role(self, role: ControllerRole) -> tuple[ControllerRecord, ...]:
        """Return the controllers that have a role."""
        return tuple(controller for controller in self.controllers if controller.role is role)

    def list_addresses(self) -> tuple[str, ...]:
        """Return the sorted advertised hosts. Stopped and missing controllers are included, because they may return."""
        return tuple(sorted({controller.address for controller in self.controllers if controller.address}))

    def list_running(self) -> tuple[ControllerRecord, ...]:
        """Return the leader and the standbys."""
        return tuple(controller for controller in self.controllers if controller.role.is_running)
