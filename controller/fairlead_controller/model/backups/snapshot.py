"""The controller's records of etcd snapshots, and the state of a cluster's backups."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from fairlead_wire.protocol.snapshots import Snapshot


class SnapshotKind(StrEnum):
    """The reason that a snapshot was created. Only scheduled snapshots count toward `spec.backups.retention`."""

    MANUAL = "manual"
    SCHEDULED = "scheduled"
    IMPORTED = "imported"
    PRE_RESTORE = "pre-restore"
    PRE_UPGRADE = "pre-upgrade"


class CopyLocation(StrEnum):
    """Where a copy of a snapshot is stored. Copies on the controller and in S3 are encrypted."""

    NODE = "node"
    CONTROLLER = "controller"
    S3 = "s3"


@dataclass(frozen=True)
class SnapshotCopy:
    """One copy of a snapshot. `node_id` and `node` are set for a copy on a node."""

    location: CopyLocation
    node_id: str = ""
    node: str = field(default="", compare=False)


@dataclass(frozen=True)
class Verification:
    """The result of starting a snapshot in a temporary etcd and API server. `failure` is empty if it passed."""

    at: float
    objects: int = 0
    failure: str = ""


@dataclass(frozen=True)
class SnapshotRecord:
    """An etcd snapshot of a cluster. The record is kept after the cluster is deleted.

    `node` created the snapshot. `spec_revision` is 0 and `kubernetes_version` is empty if they are unknown. `key_ids`
    identifies the keys that are needed to read the encrypted copies. The record of a deleted snapshot has `is_deleted`
    set, and exists until its remaining `copies` are deleted too. `secret_key_ids` identifies the keys that the Secrets
    inside the snapshot can be stored with, and is None if they are unknown. `lineage` is the `FleetRecord.lineage` of
    the controller that created the snapshot.
    """

    snapshot: Snapshot
    cluster: str
    kind: SnapshotKind
    node: str = ""
    spec_revision: int = 0
    kubernetes_version: str = ""
    copies: tuple[SnapshotCopy, ...] = ()
    key_ids: tuple[str, ...] = ()
    verification: Verification | None = None
    is_deleted: bool = False
    secret_key_ids: tuple[str, ...] | None = None
    lineage: str = ""

    @property
    def name(self) -> str:
        return self.snapshot.name

    @property
    def created_at(self) -> float:
        """The creation time as Unix time."""
        return self.snapshot.created_ms / 1000

    @property
    def off_node_locations(self) -> frozenset[CopyLocation]:
        """The locations of the copies that survive the loss of all nodes."""
        return frozenset(copy.location for copy in self.copies) - {CopyLocation.NODE}

    @property
    def is_verified(self) -> bool:
        """Whether the snapshot passed its latest verification."""
        return self.verification is not None and not self.verification.failure

    @property
    def is_damaged(self) -> bool:
        """Whether the snapshot failed its latest verification."""
        return self.verification is not None and bool(self.verification.failure)


class BackupStep(StrEnum):
    """A step of the backup schedule that can fail."""

    CREATE = "create"
    COPY_TO_CONTROLLER = "copy-to-controller"
    COPY_TO_S3 = "copy-to-s3"
    VERIFY = "verify"


@dataclass(frozen=True)
class BackupFailure:
    """A step that has failed on every attempt since the Unix time `since`. `message` includes the next step."""

    step: BackupStep
    message: str
    since: float


@dataclass(frozen=True)
class BackupStatus:
    """The state of a cluster's backups.

    `snapshots` is sorted newest first. `interval_seconds` and `next_at` are 0 if snapshots are not scheduled. `since`
    is the Unix time at which the cluster was created or its schedule was enabled, whichever is later.
    """

    snapshots: tuple[SnapshotRecord, ...] = ()
    failures: tuple[BackupFailure, ...] = ()
    interval_seconds: float = 0.0
    next_at: float = 0.0
    since: float = 0.0
