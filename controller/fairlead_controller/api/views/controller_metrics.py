"""The metrics about the controllers and the fleet CA."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from fairlead.api.v1 import fleet_ca_pb2
from fairlead_controller.concurrency.loop_lag import LoopLagMonitor
from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.controllers import ControllerRole, HighAvailabilityStatus
from fairlead_wire.display.fleet_ca import format_phase, is_rotating
from fairlead_wire.display.formatting import to_epoch_seconds


def collect_limit_metrics(counts: Mapping[tuple[str, str, str], int]) -> Iterator[Metric]:
    """Yield the number of members' calls that a limit has delayed or refused."""
    family = CounterMetricFamily(
        "fairlead_tenant_limited_calls_total",
        "API calls of a tenant's members that exceeded a limit. The outcome is `delayed` or `refused`.",
        labels=["cluster", "tenant", "outcome"],
    )
    for labels, count in counts.items():
        family.add_metric(labels, count)
    yield family


def collect_availability_metrics(status: HighAvailabilityStatus) -> Iterator[Metric]:
    """Yield the database kind and replication mode, the controllers by role, and the time of the last leader change."""
    database = GaugeMetricFamily("fairlead_database_info", "Kind of database. The value is always 1.", labels=["kind"])
    database.add_metric(["postgresql" if status.uses_postgres else "sqlite"], 1)
    yield database
    if status.is_synchronous is not None:
        yield GaugeMetricFamily(
            "fairlead_database_synchronous_replication",
            "1 if every PostgreSQL commit waits for a replica, otherwise 0. Absent with SQLite.",
            status.is_synchronous,
        )
    counts = GaugeMetricFamily("fairlead_controllers", "Number of controllers by role.", labels=["role"])
    for role in ControllerRole:
        counts.add_metric([role.value], len(status.list_with_role(role)))
    yield counts
    roles = GaugeMetricFamily(
        "fairlead_controller_role", "1 for each controller's current role.", labels=["name", "role", "version"]
    )
    # Controllers with the same name must not produce duplicate series.
    for labels in sorted({(item.name, item.role.value, item.version) for item in status.controllers}):
        roles.add_metric(labels, 1)
    yield roles
    yield GaugeMetricFamily(
        "fairlead_controller_leader_since_timestamp_seconds",
        "Unix time at which the current leader took over or started.",
        max((leader.since for leader in status.list_with_role(ControllerRole.LEADER)), default=0.0),
    )


def collect_loop_metrics(monitor: LoopLagMonitor) -> list[Metric]:
    """Return the current lag and the number of stalls of the event loop. Call this from the event loop."""
    return [
        GaugeMetricFamily(
            "fairlead_controller_event_loop_lag_seconds",
            "Longest time in the last minute that heartbeats and API calls waited for other work in the controller.",
            monitor.max_lag_seconds,
        ),
        CounterMetricFamily(
            "fairlead_controller_event_loop_stalls_total",
            "Number of times that heartbeats and API calls waited for more than a second.",
            monitor.stalls,
        ),
    ]


def collect_node_backup_metrics(status: NodeBackupStatus) -> list[Metric]:
    """Return the time of the controller's newest backup on each node that should store one."""
    times = GaugeMetricFamily(
        "fairlead_controller_node_backup_timestamp_seconds",
        "Unix time of the newest controller backup on a connected node that should store one, or 0 if it has none.",
        labels=["node"],
    )
    for backup in status.backups:
        times.add_metric([backup.node], backup.newest.created_at if backup.newest else 0)
    return [times]


def collect_fleet_ca_metrics(ca: fleet_ca_pb2.FleetCa) -> list[Metric]:
    """Return the expiry of the fleet CA, the phase of its rotation, and the number of dependents."""
    phase = GaugeMetricFamily(
        "fairlead_fleet_ca_rotation_phase",
        "1 for the current phase of an unfinished fleet CA rotation. Absent if there is none.",
        labels=["phase", "state"],
    )
    if is_rotating(ca):
        phase.add_metric([format_phase(ca.rotation), "paused" if ca.rotation.paused else "running"], 1)
    return [
        GaugeMetricFamily(
            "fairlead_fleet_ca_expiry_timestamp_seconds",
            "Unix time at which the fleet CA expires.",
            to_epoch_seconds(ca.expire_time),
        ),
        phase,
        GaugeMetricFamily(
            "fairlead_fleet_ca_dependents",
            "Number of nodes, users, join tokens and invitations that depend on the CA that the latest rotation drops.",
            ca.rotation.dependent_count,
        ),
    ]
