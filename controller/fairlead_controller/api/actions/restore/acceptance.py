"""Transactions that start, abort and confirm a restore. Each stores the phase together with its event."""

from __future__ import annotations

from dataclasses import dataclass, replace

from fairlead_controller.api import mutations
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.restore.preview import PlannedRestore
from fairlead_controller.api.actions.restore.secret_keys import store_restore_keys
from fairlead_controller.api.resource_names import OPERATIONS, SNAPSHOTS, build_not_found_error
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.fleet_state.tenant_members import revoke_former_members
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

RESTORE_ACCEPTED, RECOVERY_ACCEPTED = "restore-accepted", "recovery-accepted"
RESTORE_CONFIRMED, RESTORE_UNDONE = "restore-confirmed", "restore-undone"


@dataclass(frozen=True)
class PhaseChange:
    """A user's change to the phase of an existing operation. `state` is the state that it was planned from."""

    state: ClusterState
    phased: PhasedOperation
    event_kind: str
    message: str


def store_restore(
    repositories: Repositories, acceptor: ChangeAcceptor, planned: PlannedRestore, event_kind: str
) -> AcceptedChange:
    """Store a restore or recovery and its operation. Raises `Refused` if the cluster changed after the planning."""
    cluster, record = planned.state.cluster, planned.record
    _check_unchanged(repositories, planned.state, planned.phased)
    if record is not None and repositories.snapshots.get(record.name) is None:
        raise build_not_found_error(SNAPSHOTS, record.name)
    message = (
        f"Started restoring cluster {cluster.name} from snapshot {record.name}."
        if record is not None
        else f"Started recovering cluster {cluster.name} from quorum loss."
    )
    restored, at = planned.restored, acceptor.clock.now()
    accepted = acceptor.accept(repositories, restored, event_kind, message)
    if restored.revision != cluster.revision:
        user = acceptor.call.principal.name
        repositories.clusters.add_revision(
            restored.spec, planned.spec_yaml, restored.files, at, user, restored.image_pins, restored.edition
        )
        message = (
            f"Stored revision {restored.revision} of cluster {cluster.name}, to run Kubernetes "
            f"{restored.spec.spec.kubernetes} on the restored data."
        )
        mutations.record_event(repositories, at, "revision-accepted", message, cluster.name)
        accepted = replace(accepted, revoked_users=revoke_former_members(repositories, cluster.name, at))
    if planned.keys is not None:
        store_restore_keys(repositories, cluster.name, planned.keys)
    return accepted


def store_phase_change(repositories: Repositories, change: PhaseChange, at: float) -> AcceptedChange:
    """Store an abort or a confirmation. Raises `Refused` if the cluster changed after the planning."""
    name = change.state.cluster.name
    _check_unchanged(repositories, change.state, change.phased)
    store_operations(repositories, lifecycle.advance_restore(change.state.cluster, change.phased))
    mutations.record_event(repositories, at, change.event_kind, change.message, name)
    return AcceptedChange(require_operation(repositories, change.phased.operation_id))


def require_operation(repositories: Repositories, operation_id: str) -> Operation:
    """Return the stored operation with this ID. Raises `Missing`."""
    operation = repositories.operations.get(operation_id)
    if operation is None:
        raise build_not_found_error(OPERATIONS, operation_id)
    return operation


def is_undo(repositories: Repositories, operation: Operation) -> bool:
    """Return whether the operation was started to undo an earlier restore."""
    cause = repositories.events.get(operation.cause_id)
    return cause is not None and cause.kind == RESTORE_UNDONE


def _check_unchanged(repositories: Repositories, state: ClusterState, phased: PhasedOperation) -> None:
    """Raise `Refused` if the cluster or its nodes, or the new members, differ from those in `state`."""
    name, member_ids = state.cluster.name, phased.restore.member_ids
    cluster = require_active_cluster(repositories, name)
    planned_claims, claims = (
        {claim for claim in fleet_claims if claim.cluster == name or claim.node_id in member_ids}
        for fleet_claims in (state.fleet.claims, repositories.claims.all())
    )
    has_lost_member = any(node.id in member_ids and not repositories.nodes.get(node.id) for node in state.fleet.nodes)
    if has_lost_member or (cluster, claims) != (state.cluster, planned_claims):
        raise Refused(
            f"Cluster {name} changed during the request. Nothing was changed by this request.",
            "Run the command again.",
            reason=Reason.CLUSTER_CHANGED,
        )
