"""Describes snapshot schedules and running restores for the CLI, `fairlead fleet top` and the dashboard. No I/O."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2, operations_pb2

_INTERVAL_UNITS = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))
_LOCATION_PHRASES = {"node": "on nodes", "controller": "on the controller", "s3": "in S3", "replica": "replicated"}


def describe_schedule(backups: clusters_pb2.BackupSummary) -> str:
    """Return the snapshot interval without rounding, such as "every 90 min", or "not scheduled"."""
    seconds = backups.interval_seconds
    unit, size = next((unit, size) for unit, size in _INTERVAL_UNITS if seconds % size == 0)
    return f"every {seconds // size} {unit}" if seconds else "not scheduled"


def describe_copies(backups: clusters_pb2.BackupSummary) -> str:
    """Return the number of snapshots in each location that has any, such as "2 on nodes, 5 on the controller"."""
    counts = ((backups.copies.get(location, 0), phrase) for location, phrase in _LOCATION_PHRASES.items())
    return ", ".join(f"{count} {phrase}" for count, phrase in counts if count)


def is_restoring(cluster: clusters_pb2.Cluster) -> bool:
    """Return whether a restore or a recovery of the cluster is running."""
    operation = cluster.phased_operation
    return operation.state == operations_pb2.OPERATION_STATE_RUNNING and not operation.HasField("rolling")


def has_state_to_return_to(cluster: clusters_pb2.Cluster) -> bool:
    """Return whether undoing the cluster's restore would change its data. A recovery keeps the data that it saved."""
    details = cluster.phased_operation.restore
    return details.undo_snapshot not in ("", details.snapshot)


def describe_current_phase(operation: operations_pb2.Operation, with_message: bool = True) -> str:
    """Return the running phase of an operation and what it waits for, or "" if no phase is running."""
    for number, phase in enumerate(operation.phases, 1):
        if phase.state == "running":
            waits_for = f" ({' '.join(phase.message.split()).rstrip('.')})" if phase.message and with_message else ""
            return f"phase {number} of {len(operation.phases)}: {phase.title}{waits_for}"
    return ""
