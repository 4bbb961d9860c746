"""Summarizes a cluster's etcd snapshots as an API message. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.resource_names import SNAPSHOTS, format_resource_name
from fairlead_controller.api.views.messages import build_concern_message, to_timestamp
from fairlead_controller.model.backups.snapshot import BackupStatus, CopyLocation
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status.backup_concerns import find_failed_verification, find_newest_verified


def build_backup_summary(cluster: str, status: BackupStatus, concerns: Iterable[Concern]) -> clusters_pb2.BackupSummary:
    """Build the API message that summarizes a cluster's available snapshots, its schedule and its warnings."""
    snapshots, verified = status.snapshots, find_newest_verified(status.snapshots)
    locations = [{copy.location for copy in record.copies} for record in snapshots]
    return clusters_pb2.BackupSummary(
        interval_seconds=round(status.interval_seconds),
        next_snapshot_time=to_timestamp(status.next_at),
        snapshots=len(snapshots),
        last_snapshot=format_resource_name(SNAPSHOTS, snapshots[0].name if snapshots else ""),
        last_verified_snapshot_time=to_timestamp(verified.created_at if verified else 0),
        verification_failed=find_failed_verification(snapshots) is not None,
        copies={location.value: sum(location in stored for stored in locations) for location in CopyLocation},
        failing_steps=[failure.step.value for failure in status.failures],
        concerns=[build_concern_message(concern, cluster) for concern in concerns],
    )
