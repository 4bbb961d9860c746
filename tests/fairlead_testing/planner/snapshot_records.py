"""Builds snapshot records for tests of concerns, metrics and the dashboard."""

from __future__ import annotations

from fairlead_controller.model.backups.snapshot import (
    CopyLocation,
    SnapshotCopy,
    SnapshotKind,
    SnapshotRecord,
    Verification,
)
from fairlead_wire.protocol.snapshots import Snapshot, build_snapshot_name

ON_NODE = SnapshotCopy(CopyLocation.NODE, "id-lab-1", "lab-1")
ON_CONTROLLER, IN_S3 = SnapshotCopy(CopyLocation.CONTROLLER), SnapshotCopy(CopyLocation.S3)
PASSED, FAILED = Verification(1.0, objects=1234), Verification(1.0, failure="etcd could not open the snapshot")


def build_snapshot_record(
    created_at: float,
    copies: tuple[SnapshotCopy, ...] = (ON_NODE, ON_CONTROLLER),
    verification: Verification | None = PASSED,
    kind: SnapshotKind = SnapshotKind.SCHEDULED,
) -> SnapshotRecord:
    """Return the record of a snapshot of the cluster "lab"."""
    snapshot = Snapshot(build_snapshot_name("lab", created_at), "0" * 64, 1, 500, 300, 2**22, int(created_at * 1000))
    return SnapshotRecord(snapshot, "lab", kind, "lab-1", copies=copies, verification=verification)
