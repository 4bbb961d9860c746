"""Formats the fleet's status as text."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import controllers_pb2, fleet_ca_pb2, fleet_pb2
from fairlead_cli.render.concerns import format_concerns
from fairlead_cli.render.plain_values import format_enum_field
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display.controllers import describe_database, get_role_name, supports_standbys
from fairlead_wire.display.fleet_ca import describe_rotation
from fairlead_wire.display.formatting import format_local_time, format_size, get_short_name


def needs_confirmation(fleet: fleet_pb2.Fleet) -> bool:
    """Return whether an admin must run `fleet confirm`, because the database was restored or is behind an agent."""
    return fleet.HasField("restore_time") or bool(fleet.ahead_nodes)


def format_fleet(fleet: fleet_pb2.Fleet) -> str:
    """Format the fleet's details, including the state of a recovery after a database restore."""
    entries = [
        ("Fleet", fleet.id),
        ("Generation", str(fleet.generation)),
        ("Enrollment endpoint", fleet.enrolment_endpoint),
        ("API endpoint", fleet.fleet_endpoint),
        ("Other endpoints", ", ".join(fleet.endpoints[1:])),
        ("Created", format_local_time(fleet.create_time)),
        ("Nodes", f"{fleet.nodes} ({fleet.connected_nodes} connected)"),
        ("Database", describe_database(fleet.high_availability)),
        ("Last backup", format_local_time(fleet.last_backup_time)),
        ("Free disk", format_size(fleet.disk.free_bytes)),
        ("Restored", format_local_time(fleet.restore_time)),
        *list_ca_fields(fleet.ca),
    ]
    return "\n".join(
        [
            format_fields(entries),
            *_format_controllers(fleet.high_availability),
            *_format_ahead_nodes(fleet.ahead_nodes),
            *format_recovery(fleet),
            *_format_confirmation_hint(fleet),
        ]
    )


def list_ca_fields(ca: fleet_ca_pb2.FleetCa) -> list[tuple[str, str]]:
    """Return the labeled values that describe the fleet CA and its latest rotation. An older controller sends none."""
    fields = [("CA", ca.id), ("CA expires", format_local_time(ca.expire_time))] if ca.id else []
    return [*fields, ("CA rotation", describe_rotation(ca.rotation))] if ca.HasField("rotation") else fields


def format_recovery(fleet: fleet_pb2.Fleet) -> list[str]:
    """Return the lines about the nodes and clusters that a restored database cannot manage yet."""
    lines = []
    if nodes := fleet.recovering_nodes:
        rows = [
            (
                get_short_name(node.node),
                format_enum_field(node, "state"),
                get_short_name(node.cluster),
                node.role,
                node.address,
                node.pod_cidr,
            )
            for node in nodes
        ]
        lines += [
            "",
            "The controller cannot manage these nodes until they are recovered. The nodes keep running unchanged:",
        ]
        lines.append(format_table(("NODE", "STATE", "CLUSTER", "ROLE", "ADDRESS", "POD CIDR"), rows))
        lines += dict.fromkeys(f"{format_enum_field(node, 'state')}: {node.next_step}" for node in nodes)
    if departed := ", ".join(map(get_short_name, fleet.departed_nodes)):
        lines += [
            "",
            f"These nodes left the fleet after the backup was taken: {departed}. `fairlead fleet confirm` deletes "
            "them from the restored database.",
        ]
    for cluster in fleet.blocked_clusters:
        lines += [
            "",
            f"Cluster {get_short_name(cluster.cluster)} is skipped by `fairlead fleet confirm`, so the "
            f"controller applies no changes to it. {cluster.next_step}",
        ]
        lines += (f"  - {removal}" for removal in cluster.removals)
    return lines


def _format_controllers(status: controllers_pb2.HighAvailability) -> list[str]:
    """Format a table of the leader and the standbys, followed by the warnings. SQLite has no table."""
    warnings = ["", *format_concerns(status.concerns)] if status.concerns else []
    if not supports_standbys(status):
        return warnings
    rows = [
        (
            controller.name,
            get_role_name(controller),
            controller.address,
            controller.version,
            format_local_time(controller.since_time),
            format_local_time(controller.last_seen_time),
        )
        for controller in status.controllers
    ]
    table = format_table(("CONTROLLER", "ROLE", "ADDRESS", "VERSION", "SINCE", "LAST SEEN"), rows)
    return ["", table, *warnings]


def _format_ahead_nodes(nodes: Sequence[fleet_pb2.AheadNode]) -> list[str]:
    """Format a table of the nodes whose agents have a newer desired state than the controller's database."""
    if not nodes:
        return []
    headers = ("NODE", "ON AGENT", "IN DATABASE", "DIFFERENCES")
    rows = [
        (
            get_short_name(node.node),
            _format_revision(node.held_cluster, node.held_revision) if node.told else "not reported yet",
            _format_revision(node.stored_cluster, node.stored_revision),
            ", ".join(node.differences),
        )
        for node in nodes
    ]
    return [
        "",
        "The controller's database is out of date. The agents on these nodes already have a newer configuration:",
        format_table(headers, rows),
    ]


def _format_revision(cluster: str, number: int) -> str:
    """Format a revision number of a cluster spec with the cluster's name, such as "revision 3 of prod"."""
    return f"revision {number} of {get_short_name(cluster)}" if cluster else f"revision {number}, no cluster"


def _format_confirmation_hint(fleet: fleet_pb2.Fleet) -> list[str]:
    """Return the lines that explain how to confirm a restored database, if the fleet is waiting for that."""
    if fleet.HasField("restore_time"):
        subject = "all nodes"
    elif fleet.ahead_nodes and not fleet.blocked_clusters:
        subject = "these nodes"
    else:
        return []
    return [
        "",
        f"Changes to {subject} are paused. Run `fairlead plan -f cluster.yaml` to preview the changes.",
        "If the controller has an outdated cluster spec, apply your latest spec with `fairlead apply`. Then run "
        "`fairlead fleet confirm` to resume applying changes.",
    ]
