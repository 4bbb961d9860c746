"""Formats a cluster's snapshot summary and its running restore as text. `now` is always a Unix timestamp."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.render.phases import format_phase_state
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.backups import (
    describe_copies,
    describe_current_phase,
    describe_schedule,
    has_state_to_return_to,
    is_restoring,
)
from fairlead_wire.display.fleet_summary import describe_change
from fairlead_wire.display.formatting import format_time_ago, format_time_until, get_short_name, to_epoch_seconds
from fairlead_wire.display.rolling import is_rolling


def format_backups_table(clusters: Sequence[clusters_pb2.Cluster], now: float) -> str:
    """Format a table of the clusters' etcd snapshots, or return "" if the controller is too old to report them."""
    rows = [
        (
            get_short_name(cluster.name),
            str(cluster.backups.snapshots),
            format_time_ago(cluster.last_snapshot_time, now),
            format_time_ago(cluster.backups.last_verified_snapshot_time, now),
            _format_schedule(cluster.backups, now),
        )
        for cluster in clusters
        if cluster.HasField("backups")
    ]
    return format_table(("CLUSTER", "SNAPSHOTS", "NEWEST", "NEWEST VERIFIED", "SCHEDULE"), rows) if rows else ""


def list_backup_fields(cluster: clusters_pb2.Cluster, now: float) -> list[tuple[str, str]]:
    """Return the names and values that describe a cluster's etcd snapshots in `fairlead cluster show`."""
    if not cluster.HasField("backups"):
        return []
    backups = cluster.backups
    age = format_time_ago(cluster.last_snapshot_time, now)
    return [
        ("Snapshots", _format_schedule(backups, now)),
        ("Newest snapshot", f"{get_short_name(backups.last_snapshot)}, {age}" if backups.snapshots else "none"),
        ("Newest verified", format_time_ago(backups.last_verified_snapshot_time, now)),
        ("Snapshot copies", describe_copies(backups)),
    ]


def format_restore_summary(cluster: clusters_pb2.Cluster) -> str:
    """Format the current phase of a cluster's restore or the commands that end it, or return "" without a restore."""
    operation = cluster.phased_operation
    name = get_short_name(cluster.name)
    if is_restoring(cluster):
        return f"{describe_change(operation)} is in {describe_current_phase(operation) or 'progress'}."
    if not operation.restore.awaits_confirmation:
        return ""
    undo = f", or `fairlead backup snapshot undo {name}` to return to it" if has_state_to_return_to(cluster) else ""
    return (
        f"{describe_change(operation)} is complete and awaits confirmation.\n"
        f"  → Run `fairlead backup snapshot confirm {name}` to delete the previous etcd data{undo}."
    )


def format_phases_table(cluster: clusters_pb2.Cluster) -> str:
    """Format a table of the phases of a cluster's running restore, upgrade or reboot, or return "" if it has none."""
    operation = cluster.phased_operation
    rows = [
        (item.title, format_phase_state(operation, item), " ".join(item.message.split())) for item in operation.phases
    ]
    return (
        format_table(("PHASE", "STATE", "MESSAGE"), rows)
        if rows and (is_restoring(cluster) or is_rolling(cluster))
        else ""
    )


def _format_schedule(backups: clusters_pb2.BackupSummary, now: float) -> str:
    """Format the snapshot interval and the time of the next snapshot, such as "every 6 h, next in 2 h"."""
    if not backups.HasField("next_snapshot_time"):
        return describe_schedule(backups)
    is_due = to_epoch_seconds(backups.next_snapshot_time) <= now
    due = "due now" if is_due else f"next {format_time_until(backups.next_snapshot_time, now)}"
    return f"{describe_schedule(backups)}, {due}"
