"""The immutable input to all decisions about one cluster's snapshots."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from fairlead_controller.backups.policy.schedule import SnapshotPeriod, compute_due_time, get_schedule
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotRecord
from fairlead_controller.model.cluster_spec import BackupSettings
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.node import Node
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_wire.protocol.facts import Capability, parse_version


@dataclass(frozen=True)
class BackupState:
    """One cluster's snapshots and the places that can store them, at one point in time.

    - `cluster`: None if the cluster has been deleted.
    - `records`, `deleted`: the snapshots, and the deleted snapshots that still have copies. Newest first.
    - `nodes`: the fleet's nodes by ID.
    - `locations`: the configured storages off the nodes.
    - `in_use`: the snapshots that a node is verifying, comparing or using for a rehearsal.
    - `is_unconfirmed`: whether the controller's database was restored, so that the records may be outdated.
    - `lineage`: the `FleetRecord.lineage` of this controller.
    """

    cluster: Cluster | None
    period: SnapshotPeriod
    records: tuple[SnapshotRecord, ...] = ()
    deleted: tuple[SnapshotRecord, ...] = ()
    nodes: Mapping[str, Node] = field(default_factory=dict)
    control_plane_ids: frozenset[str] = frozenset()
    reachable_ids: frozenset[str] = frozenset()
    locations: frozenset[CopyLocation] = frozenset()
    in_use: frozenset[str] = frozenset()
    is_unconfirmed: bool = False
    lineage: str = ""

    @property
    def schedule(self) -> BackupSettings | None:
        """The schedule, or None if it is disabled or the cluster is deleted or being deleted."""
        return get_schedule(self.cluster) if self.cluster and self.cluster.phase is ClusterPhase.ACTIVE else None

    @property
    def due_at(self) -> float:
        """The Unix time of the next scheduled snapshot, or 0 without a schedule."""
        return compute_due_time(schedule, self.records, self.period) if (schedule := self.schedule) else 0.0

    @property
    def is_restoring(self) -> bool:
        """Whether a multi-phase operation, such as a restore, controls the cluster."""
        return self.cluster is not None and is_running(self.cluster)

    @property
    def is_suspended(self) -> bool:
        """Whether a restore of the cluster or the controller suspends the schedule and the retention rules."""
        return self.is_unconfirmed or self.is_restoring

    @property
    def restore_names(self) -> frozenset[str]:
        """The snapshots that a running or unconfirmed restore needs."""
        names: set[str] = set()
        phased = self.cluster.phased if self.cluster else None
        while phased is not None:
            names |= {phased.restore.snapshot, phased.restore.undo_snapshot, phased.restore.source_snapshot}
            phased = phased.unconfirmed
        return frozenset(names)

    @property
    def upgrade_names(self) -> frozenset[str]:
        """The snapshots of a running upgrade or its rollback."""
        rolling = self.cluster.rolling if self.cluster else None
        return frozenset(filter(None, (rolling.upgrade.snapshot, rolling.upgrade.final_snapshot) if rolling else ()))

    @property
    def protected_names(self) -> frozenset[str]:
        """The snapshots that retention must keep, including their copies on nodes."""
        return self.restore_names | self.upgrade_names | self.in_use

    def is_from_later_minor(self, record: SnapshotRecord) -> bool:
        """Return whether a snapshot is too new for the cluster's etcd and API server, as after a rollback."""
        if self.cluster is None:
            return False
        return parse_version(record.kubernetes_version)[:2] > parse_version(self.cluster.spec.spec.kubernetes)[:2]

    def can_delete_on(self, node_id: str) -> bool:
        """Return whether the node exists and its agent can delete a single snapshot."""
        return node_id in self.nodes and Capability.SNAPSHOT_DELETION in self.nodes[node_id].facts.capabilities

    def get_node_copy(self, node_id: str) -> SnapshotCopy:
        """Return the entry for a copy on a node."""
        return build_node_copy(self.nodes[node_id])


def build_node_copy(node: Node) -> SnapshotCopy:
    """Return the entry for a copy on a node."""
    return SnapshotCopy(CopyLocation.NODE, node.id, node.name)
