"""Computes what a completed phase of a restore or a recovery passes on to the next phases."""

from __future__ import annotations

from dataclasses import replace
from itertools import count

from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing
from fairlead_controller.plan.operations.restore import restore_members
from fairlead_controller.plan.operations.restore.phase import PhaseEnd, Transition
from fairlead_controller.plan.operations.restore.restore_versions import get_data_version
from fairlead_wire.protocol.actions import ActionKind, Reconciliation
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.snapshots import Snapshot, build_snapshot_name

REVISION_MARGIN = 1_000_000_000
"""How far the restored revision is above the highest known one. The etcd documentation suggests this value."""


def claim_members(end: PhaseEnd) -> Transition:
    """Select the members once a server is available. Former members that have reconnected take precedence."""
    survivors = sorted(
        restore_members.list_survivors(end.state),
        key=lambda node: restore_members.has_rolled_back_apiserver(end.state, node.id),
    )
    claims = () if survivors else restore_members.claim_new_members(end.state)
    restore = replace(
        end.phased.restore,
        member_ids=tuple(node.id for node in survivors) or tuple(claim.node_id for claim in claims),
        lost_ids=restore_members.list_lost_ids(end.state),
    )
    if restore.reconciliation is not None and (
        not restore_members.can_reconcile(end.state, restore.member_ids)
        or any(restore_members.has_rolled_back_apiserver(end.state, node.id) for node in survivors[:1])
    ):
        error = (
            "the available server cannot reconcile the restored objects, because its agent is too old or its API "
            "server was rolled back. Run the restore again and review the new preview"
        )
        return Transition(end.phased, error=error)
    return Transition(
        replace(end.phased, restore=restore, irreversible=end.phased.irreversible or not survivors), claims
    )


def choose_source(end: PhaseEnd) -> Transition:
    """Select the member with the highest revision, whose data is saved next."""
    phased, state = end.phased, end.state
    revisions = {
        node.id: snapshot.revision
        for node in restore_members.list_members(state, phased)
        for snapshot in _get_reported_snapshots(state, node.id, ActionKind.INSPECT_ETCD_DATA)
    }
    if not revisions and phased.kind is OperationKind.RECOVER:
        return Transition(
            phased,
            error="no reachable etcd member has usable data. Restore a snapshot with "
            "`fairlead backup snapshot restore ID`",
        )
    if not revisions or phased.restore.undo_snapshot:
        return Transition(phased)
    names = (build_snapshot_name(state.cluster.name, end.now + seconds) for seconds in count())
    restore = replace(
        phased.restore,
        source_id=max(revisions, key=revisions.__getitem__),
        source_snapshot=next(name for name in names if name not in end.snapshot_names),
    )
    return Transition(replace(phased, restore=restore))


def record_saved_state(end: PhaseEnd) -> Transition:
    """Record the snapshot of the current state. A recovery restores that snapshot."""
    phased, cluster = end.phased, end.state.cluster
    if not phased.restore.source_id:
        return Transition(phased)
    node = end.state.fleet.get_node(phased.restore.source_id)
    reported = _get_reported_snapshots(end.state, node.id, ActionKind.SAVE_ETCD_DATA)
    snapshot = next((snapshot for snapshot in reported if snapshot.name == phased.restore.source_snapshot), None)
    if snapshot is None:
        return Transition(phased, error=f"the agent on {node.name} did not report the snapshot that it saved")
    version, ring = get_data_version(cluster), end.state.pki.rings.get(KeyName.ENCRYPTION, KeyRing(IDENTITY))
    record = SnapshotRecord(
        snapshot,
        cluster.name,
        SnapshotKind.PRE_RESTORE,
        node.name,
        version.revision,
        version.kubernetes,
        (SnapshotCopy(CopyLocation.NODE, node.id, node.name),),
        secret_key_ids=tuple(key.id for key in ring.trusted),
    )
    restore = replace(phased.restore, undo_snapshot=snapshot.name)
    if phased.kind is OperationKind.RECOVER:
        revision = max(restore.revision, snapshot.revision + REVISION_MARGIN)
        restore = replace(restore, snapshot=snapshot.name, sha256=snapshot.sha256, revision=revision)
    return Transition(replace(phased, restore=restore), snapshot=record)


def set_members(end: PhaseEnd) -> Transition:
    """Remove the lost nodes from the cluster, and give each member the new member list."""
    restore, claims = end.phased.restore, end.state.fleet.list_claims(end.state.cluster.name)
    birth = restore_members.build_restored_bootstrap(restore_members.list_members(end.state, end.phased))
    change = end.phased.version_change
    return Transition(
        replace(end.phased, version_change=replace(change, is_switched=True) if change else None),
        tuple(replace(claim, birth=birth) for claim in claims if claim.node_id in restore.member_ids),
        tuple(claim.node_id for claim in claims if claim.node_id in restore.lost_ids),
    )


def drop_volumes(end: PhaseEnd) -> Transition:
    """Drop the manifests of the volumes, which every read of the cluster would parse until the confirmation."""
    return Transition(replace(end.phased, restore=replace(end.phased.restore, reconciliation=Reconciliation())))


def _get_reported_snapshots(state: ClusterState, node_id: str, kind: ActionKind) -> tuple[Snapshot, ...]:
    observation = state.find_observation(node_id, Subject.ACTION, kind.value)
    return observation.snapshots if observation else ()
