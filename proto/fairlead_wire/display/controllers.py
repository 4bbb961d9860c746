"""Describes the controllers and their database for `fairlead fleet show` and the dashboard. No I/O."""

from __future__ import annotations

from fairlead.api.v1 import controllers_pb2 as pb

_DATABASES = {pb.DATABASE_KIND_SQLITE: "SQLite", pb.DATABASE_KIND_POSTGRESQL: "PostgreSQL"}
_REPLICATION = {
    pb.REPLICATION_SYNCHRONOUS: " (synchronous replication)",
    pb.REPLICATION_ASYNCHRONOUS: " (no synchronous replica)",
}
_ROLES = {number: name.removeprefix("CONTROLLER_ROLE_").lower() for name, number in pb.ControllerRole.items()}


def describe_database(status: pb.HighAvailability) -> str:
    """Return the kind of database with its replication mode, or an empty string if the controller sent none."""
    return _DATABASES.get(status.database, "") + _REPLICATION.get(status.replication, "")


def supports_standbys(status: pb.HighAvailability) -> bool:
    """Return whether the fleet's database can have more than one controller."""
    return status.database == pb.DATABASE_KIND_POSTGRESQL


def get_role_name(controller: pb.Controller) -> str:
    """Return the controller's role as a lowercase word, or "unspecified" for a value from a later release."""
    return _ROLES.get(controller.role, "unspecified")
