"""Decides which snapshots a minor upgrade needs."""

from __future__ import annotations

from dataclasses import dataclass, replace

from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.rolling_tables import Awaited, get_phase
from fairlead_wire.protocol.snapshots import parse_snapshot_time

MAX_REUSE_SECONDS = 600.0
"""The age up to which the snapshot of an interrupted attempt is used. A restore loses all later changes."""


@dataclass(frozen=True)
class UpgradeStep:
    """The snapshot or rehearsal that an upgrade waits for. A result is valid only while the step stays equal."""

    cluster: str
    revision: int
    rolling: RollingOperation

    @property
    def is_rehearsal(self) -> bool:
        """Whether the step is the rehearsal. Otherwise it is one of the two snapshots."""
        return get_phase(self.rolling).awaits is Awaited.REHEARSAL

    def with_snapshot(self, name: str) -> RollingOperation:
        """Return the operation with the snapshot that its phase waits for."""
        upgrade, is_first = self.rolling.upgrade, get_phase(self.rolling).awaits is Awaited.SNAPSHOT
        upgrade = replace(upgrade, snapshot=name) if is_first else replace(upgrade, final_snapshot=name)
        return replace(self.rolling, upgrade=upgrade)


def find_upgrade_step(cluster: Cluster | None) -> UpgradeStep | None:
    """Return the step that can run now. A paused upgrade has none, because its snapshot would become outdated."""
    if cluster is None or (rolling := cluster.rolling) is None:
        return None
    if rolling.error or cluster.paused or cluster.phase is not ClusterPhase.ACTIVE or is_running(cluster):
        return None
    is_pending = {
        Awaited.SNAPSHOT: not rolling.upgrade.snapshot,
        Awaited.REHEARSAL: not rolling.upgrade.is_rehearsed,
        Awaited.FINAL_SNAPSHOT: not rolling.upgrade.final_snapshot,
    }
    return UpgradeStep(cluster.name, cluster.revision, rolling) if is_pending.get(get_phase(rolling).awaits) else None


def find_reusable_snapshot(state: BackupState, rolling: RollingOperation) -> SnapshotRecord | None:
    """Return the snapshot that an interrupted attempt created in the current phase, if it is recent and reachable."""
    earliest = max(int(rolling.phase_started_at), state.period.now - MAX_REUSE_SECONDS)
    return next(
        (
            record
            for record in state.period.select(state.records, SnapshotKind.PRE_UPGRADE)
            if parse_snapshot_time(record.name) >= earliest
            and record.spec_revision == rolling.upgrade.previous_revision
            and record.name not in state.upgrade_names
            and not record.is_damaged
            and (record.off_node_locations or any(copy.node_id in state.reachable_ids for copy in record.copies))
        ),
        None,
    )


def find_newest_snapshot(state: BackupState) -> SnapshotRecord | None:
    """Return the cluster's newest snapshot that is neither damaged nor imported."""
    records = (
        record
        for kind in SnapshotKind
        if kind is not SnapshotKind.IMPORTED
        for record in state.period.select(state.records, kind)
        if not record.is_damaged
    )
    return max(records, key=lambda record: record.name, default=None)
