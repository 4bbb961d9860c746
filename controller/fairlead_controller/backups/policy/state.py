"""The immutable input to all decisions about one cluster's snapshots."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from fairlead_controller.backups.policy.schedule import (
    CLOCK_TOLERANCE_SECONDS,
    SnapshotPeriod,
    compute_due_time,
    get_schedule,
)
from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.node import Node
from fairlead_controller.model.pools import DEFAULT_POOL
from fairlead_controller.model.spec_sections.backups import BackupSettings
from fairlead_controller.plan.desired.eviction import find_eviction_thresholds, has_bounded_reserve
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_wire.protocol.facts import Capability, parse_version
from fairlead_wire.protocol.usage import CONTAINERD, DOCKER, ETCD, KUBELET, Disk

VERIFICATION_SIZE_FACTOR = 2
"""A verification temporarily needs this multiple of the snapshot's size on etcd's disk."""
REPLICATED_COUNTS = {SnapshotKind.PRE_UPGRADE: 2, SnapshotKind.MANUAL: 3}
"""How many of the newest snapshots of these kinds stay on two servers. One minor upgrade creates two snapshots."""
SHORTAGE_SIZE_FACTOR = 5
"""A node with less spare space deletes its plain files. That happens before the controller evicts any snapshot."""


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
    - `connected_ids`: the nodes whose copies can be read. Only those in `reachable_ids` may be changed.
    - `controller_ids`: the nodes on the controller's server.
    - `holder_ids`: the best reachable nodes for a replica. Empty while no snapshot needs one.
    - `full_ids`: the nodes that recently had no space for a replica.
    - `crowded_ids`: those of them that had none for an essential snapshot.
    - `disks`: the latest disk usage of the control plane nodes.
    - `is_history_held`: whether the fleet was recently upgraded from a release in which no history expired.
    - `expiry_time`: the time of the `ExpiryClock`, or None before its first run.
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
    connected_ids: frozenset[str] = frozenset()
    controller_ids: frozenset[str] = frozenset()
    holder_ids: tuple[str, ...] = ()
    full_ids: frozenset[str] = frozenset()
    crowded_ids: frozenset[str] = frozenset()
    disks: Mapping[str, Sequence[Disk]] = field(default_factory=dict)
    is_history_held: bool = False
    expiry_time: float | None = None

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

    @property
    def former_records(self) -> list[SnapshotRecord]:
        """The snapshots of deleted clusters with this name, newest first."""
        return [record for record in self.records if self.cluster is None or record.named_at < int(self.period.start)]

    @cached_property
    def essential_names(self) -> frozenset[str]:
        """The snapshots that a recovery would use. They are never evicted.

        A snapshot from a wrong clock, or on an unreachable node, must not displace the one that can be restored.
        """
        readable = list(filter(self.is_readable, self.records))
        past = [record for record in readable if record.named_at <= self.period.now + CLOCK_TOLERANCE_SECONDS]
        former = list(filter(self.is_readable, self.former_records))
        groups = (self.records, readable, past, self.former_records, former)
        return frozenset(name for group in groups for name in _select_newest_names(group))

    @cached_property
    def replicated_names(self) -> frozenset[str]:
        """The snapshots that must survive the loss of any server: the essential ones, and those for a rollback."""
        names = set(self.essential_names)
        for kind, count in REPLICATED_COUNTS.items():
            usable = [record for record in self.records if record.kind is kind and record.is_usable]
            names.update(record.name for record in usable[:count] if not record.is_evicted)
        return frozenset(names)

    @property
    def snapshot_bytes(self) -> int:
        """The expected size of the next snapshot, or 0 before the first one."""
        return next((record.snapshot.size_bytes for record in self.records if record.has_own_data), 0)

    def list_readable_copies(self, record: SnapshotRecord) -> tuple[SnapshotCopy, ...]:
        """Return a snapshot's copies, without those on disconnected nodes."""
        return tuple(copy for copy in record.copies if not copy.node_id or copy.node_id in self.connected_ids)

    def is_readable(self, record: SnapshotRecord) -> bool:
        """Return whether a snapshot has a copy that is not on a disconnected node."""
        return bool(self.list_readable_copies(record))

    def is_short_of_space(self, node_id: str) -> bool:
        """Return whether a control plane node should keep as few snapshot files as possible."""
        disk, reserve = self._find_etcd_disk(node_id)
        if disk is None:
            return False
        return disk.free_bytes - reserve.compute_bytes(disk.total_bytes) < SHORTAGE_SIZE_FACTOR * self.snapshot_bytes

    def can_write_on(self, node_id: str, size_bytes: int) -> bool:
        """Return whether a write to etcd's disk would not cross the kubelet's eviction threshold.

        A node that is already below the threshold may write, because a refusal would prevent no eviction.
        """
        disk, reserve = self._find_etcd_disk(node_id)
        if disk is None or reserve.thresholds is None:
            return True
        spare_bytes = disk.free_bytes - reserve.compute_threshold_bytes(disk.total_bytes)
        return spare_bytes < 0 or size_bytes <= spare_bytes

    def _find_etcd_disk(self, node_id: str) -> tuple[Disk | None, DiskReserve]:
        """Return etcd's disk and its reserve. The kubelet ignores a separate disk, which is recognized by its size."""
        disks = self.disks.get(node_id, ())
        etcd_disk = next((disk for disk in disks if disk.purpose == ETCD), None)
        image_disk_sizes = {disk.total_bytes for disk in disks if disk.purpose in (DOCKER, CONTAINERD, KUBELET)}
        if self.cluster is None or etcd_disk is None or etcd_disk.total_bytes not in image_disk_sizes:
            return etcd_disk, DiskReserve()
        is_bounded = node_id in self.nodes and has_bounded_reserve(self.cluster.edition, self.nodes[node_id])
        return etcd_disk, DiskReserve(find_eviction_thresholds(self.cluster.spec.spec, DEFAULT_POOL, is_bounded))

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


def _select_newest_names(records: Sequence[SnapshotRecord]) -> set[str]:
    """Return the newest usable snapshot, the newest with the cluster's own data, and the newest verified of those."""
    usable = [record for record in records if record.is_usable]
    own = [record for record in usable if record.has_own_data]
    verified = [record for record in own if record.is_verified]
    return {max(record.name for record in group) for group in (usable, own, verified) if group}
