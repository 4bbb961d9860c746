"""Validates the requests to start, cancel and confirm a restore or a recovery, and returns the state to store."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import DISCARDING, PhasedOperation, RestoreSettings
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.activities import DATABASE_RESTORE
from fairlead_controller.plan.operations.conflicts import Request, check_conflicts
from fairlead_controller.plan.operations.restore import progress, restore_members, tables
from fairlead_controller.plan.operations.restore.advance import fail_phase
from fairlead_controller.plan.operations.restore.restore_results import REVISION_MARGIN
from fairlead_controller.plan.placement import quorum
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.reasons import Reason

REVISIONS_PER_SECOND = 10_000
"""More writes than etcd sustains. A revision from the clock exceeds earlier ones even if no record of them is left."""
CANCELED_ERROR = "canceled with `fairlead backup snapshot undo`"


def estimate_revision(records: Iterable[SnapshotRecord], now: float) -> int:
    """Return the highest revision that etcd can have reached since the snapshots.

    It grows with time, because a confirmed restore may have started from the same records and left no trace of that.
    """
    snapshots = (record.snapshot for record in records)
    return max(
        (item.revision + int(max(0, now - item.created_ms / 1000) * REVISIONS_PER_SECOND) for item in snapshots),
        default=0,
    )


def plan_restore(
    state: ClusterState, record: SnapshotRecord, known_revision: int, operation_id: str, now: float
) -> PhasedOperation:
    """Return a restore of a snapshot in its first phase. Raises `Refused` if the restore is not possible.

    `known_revision` comes from `estimate_revision`.
    """
    _check_cluster(state, "restore")
    _check_snapshot(state, record)
    phased = _build_operation(
        state, OperationKind.RESTORE, max(known_revision, record.snapshot.revision), operation_id, now
    )
    previous = state.cluster.phased
    # The members may already have switched, so their data is no longer the state that a user would want back.
    has_unused_data = previous is not None and (phased.irreversible or previous.phase == tables.START_ETCD.name)
    undo_snapshot = previous.restore.undo_snapshot if previous is not None and has_unused_data else ""
    restore = replace(phased.restore, snapshot=record.name, sha256=record.snapshot.sha256, undo_snapshot=undo_snapshot)
    return replace(phased, restore=restore)


def plan_recovery(state: ClusterState, known_revision: int, operation_id: str, now: float) -> PhasedOperation:
    """Return a recovery from quorum loss in its first phase. Raises `Refused` if it is not possible or not needed."""
    cluster = state.cluster
    _check_cluster(state, "recover")
    if cluster.phased is not None and cluster.phased.is_running and cluster.phased.kind is not OperationKind.RECOVER:
        raise Refused(
            f"Cannot recover cluster {cluster.name}: a restore has not finished.",
            f"Run `fairlead why {cluster.name}` to see what the restore waits for.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    if quorum.get_reported_healthy_ids(state):
        raise Refused(
            f"Cluster {cluster.name} does not need a recovery: etcd has quorum.",
            "To replace a failed control plane node, run `fairlead node replace NAME`.",
            reason=Reason.QUORUM_AVAILABLE,
        )
    if not restore_members.list_survivors(state):
        raise Refused(
            f"Cannot recover cluster {cluster.name}: none of its etcd members is reachable.",
            "Start one of the control plane nodes, or run `fairlead backup snapshot ls` and `fairlead backup snapshot "
            "restore ID`.",
            reason=Reason.CONTROL_PLANE_LACKING,
        )
    return _build_operation(state, OperationKind.RECOVER, known_revision, operation_id, now)


def plan_abort(state: ClusterState, now: float) -> PhasedOperation:
    """Return the running operation in its rollback phase. Raises `Refused` after the point of no return."""
    phased, name = state.cluster.phased, state.cluster.name
    if phased is None or not phased.is_running:
        raise Refused(
            f"No restore of cluster {name} is running.",
            "To restore a snapshot, run `fairlead backup snapshot restore ID`.",
            reason=Reason.NO_RESTORE,
        )
    if progress.is_rolling_back(state.cluster):
        return phased
    has_member = any(claim.has_etcd_member for claim in state.fleet.list_claims(name))
    if phased.irreversible or (phased.restore.lost_ids and not has_member):
        raise Refused(
            f"Cannot cancel the {phased.noun} of cluster {name}: no etcd member has the previous data.",
            "To restore a different snapshot, run `fairlead backup snapshot restore ID`.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    if not progress.can_abort(state.cluster):
        raise Refused(
            f"Cannot cancel the {phased.noun} of cluster {name}: etcd is already switching to the restored data.",
            f"Wait until the {phased.noun} is complete, then run `fairlead backup snapshot undo {name}` again.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    return fail_phase(phased, CANCELED_ERROR, now)


def plan_confirmation(state: ClusterState, now: float) -> PhasedOperation:
    """Return the completed operation in the phase that deletes the previous data. Raises `Refused` if there is none."""
    phased, name = state.cluster.phased, state.cluster.name
    if phased is None:
        raise Refused(
            f"Cluster {name} has no restore to confirm.",
            f"Run `fairlead why {name}` to see the state of the cluster.",
            reason=Reason.NO_RESTORE,
        )
    if phased.is_running:
        raise Refused(
            f"Cannot confirm the {phased.noun} of cluster {name}: it has not finished.",
            f"Run `fairlead why {name}` to see what it waits for.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    return phased if phased.phase == DISCARDING else replace(phased, phase=DISCARDING, phase_started_at=now)


def _build_operation(
    state: ClusterState, kind: OperationKind, known_revision: int, operation_id: str, now: float
) -> PhasedOperation:
    """Return an operation on the reachable etcd members in its first phase. It supersedes the cluster's current one."""
    previous, survivors = state.cluster.phased, restore_members.list_survivors(state)
    revision = max(int(now * REVISIONS_PER_SECOND), known_revision + REVISION_MARGIN)
    if previous is not None:
        # Margins must not add up, because a later restore could not derive their sum from the snapshots.
        growth = int((now - previous.started_at) * REVISIONS_PER_SECOND)
        revision = max(revision, previous.restore.revision + (growth if growth > 0 else REVISION_MARGIN))
    restore = RestoreSettings(
        revision=revision,
        member_ids=tuple(node.id for node in survivors),
        lost_ids=restore_members.list_lost_ids(state),
        needs_server=not survivors,
    )
    phased = PhasedOperation(operation_id, kind, "", now, now, restore)
    if previous is not None:
        unconfirmed = previous if progress.awaits_confirmation(state.cluster) else previous.unconfirmed
        phased = replace(phased, irreversible=_has_unusable_data(previous), unconfirmed=unconfirmed)
    return replace(phased, phase=tables.list_phases(phased)[0].name)


def _has_unusable_data(phased: PhasedOperation) -> bool:
    """Return whether the members of an interrupted operation have no data, mixed data or unreconciled data."""
    if phased.restore.reconciliation is not None and phased.phase in (
        tables.START_ETCD.name,
        tables.RECONCILE_OBJECTS.name,
    ):
        return True
    has_switched = phased.phase in (
        phase.name for phase in (tables.START_ETCD, tables.START_APISERVERS, tables.RECONCILE_NODES, tables.START_NODES)
    )
    return phased.is_running and not has_switched and (phased.irreversible or phased.phase == tables.SWITCH.name)


def _check_cluster(state: ClusterState, verb: str) -> None:
    """Raise `Refused` if the cluster, the fleet or an agent is in no state to replace the etcd data."""
    subject = f"Cannot {verb} cluster {state.cluster.name}"
    if state.cluster.phase is ClusterPhase.DELETING:
        raise Refused(
            f"{subject}: it is being deleted.",
            "Wait until the deletion is complete, then create the cluster again with `fairlead apply`.",
            reason=Reason.CLUSTER_DELETING,
        )
    if state.fleet.unconfirmed:
        check_conflicts(Request.RESTORE, [DATABASE_RESTORE])
    nodes = (node for node in restore_members.list_control_plane_nodes(state) if node.id in state.fleet.reachable)
    if outdated := [node.name for node in nodes if not restore_members.supports_restore(node)]:
        raise Refused(
            f"{subject}: the agent on {join_names(outdated)} is too old.",
            "Upgrade the agent to the controller's version (see docs/reference/upgrade-fairlead.md).",
            reason=Reason.AGENT_TOO_OLD,
        )


def _check_snapshot(state: ClusterState, record: SnapshotRecord) -> None:
    """Raise `Refused` if a snapshot failed its verification, or is from a newer minor version than the cluster runs."""
    if record.verification is not None and record.verification.failure:
        failure = record.verification.failure.rstrip(".")
        raise Refused(
            f"Cannot restore snapshot {record.name}: its verification failed: {failure}.",
            "Choose another snapshot from `fairlead backup snapshot ls`, or run `fairlead backup snapshot verify "
            f"{record.name}`.",
            reason=Reason.SNAPSHOT_DAMAGED,
        )
    release = catalog.get_cluster_release(state.cluster)
    versions = (
        ("Kubernetes", record.kubernetes_version, release.version),
        ("etcd", record.snapshot.etcd_version, release.get_image(catalog.ETCD).rpartition(":")[2]),
    )
    for product, created_with, running in versions:
        if parse_version(created_with)[:2] > parse_version(running)[:2]:
            raise Refused(
                f"Cannot restore snapshot {record.name}: it is from {product} {created_with}, and cluster "
                f"{state.cluster.name} runs the older {running}.",
                "Choose an older snapshot from `fairlead backup snapshot ls`.",
                reason=Reason.SNAPSHOT_INCOMPATIBLE,
            )
