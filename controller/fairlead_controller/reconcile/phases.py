"""Stores the transition of a multi-phase operation to its next phase, as part of a round's transaction."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.model.phased_operation import (
    AWAITING_CONFIRMATION,
    DISCARDING,
    HALTED,
    ROLLING_BACK,
    PhasedOperation,
)
from fairlead_controller.plan.phases import tables
from fairlead_controller.plan.phases.advance import PhasePlan, advance_phase
from fairlead_controller.plan.phases.phase import Transition
from fairlead_controller.reconcile.lost_nodes import mark_node_lost
from fairlead_controller.reconcile.operations import make_operation_end_event
from fairlead_controller.reconcile.restored_versions import revert_version_change
from fairlead_controller.store.port import Repositories


def write_transition(
    repositories: Repositories, state: ClusterState, plan: PhasePlan, cause_id: int, at: float
) -> Transition | None:
    """Store and return the transition to the next phase, if the cluster's current phase has ended."""
    phased, name = state.cluster.phased, state.cluster.name
    if phased is None:
        return None
    names = {record.name for record in repositories.snapshots.all(name)} if phased.is_running else set()
    transition = advance_phase(state, plan, at, names)
    if transition is None:
        return None
    for node_id in transition.lost_ids:
        mark_node_lost(repositories, state, node_id, cause_id, at)
    for claim in transition.claims:
        repositories.claims.add(claim)
    if transition.snapshot is not None:
        repositories.snapshots.put(transition.snapshot)
    repositories.clusters.set_phased_operation(name, transition.phased)
    if phased.phase == ROLLING_BACK:
        revert_version_change(repositories, name, phased, cause_id, at)
    elif phased.phase == DISCARDING:
        message = f"Deleted the etcd data from before the {phased.noun} of cluster {name}."
        repositories.events.append(Event("phase-completed", message, name, cause_id=cause_id), at)
    elif transition.phased is not None:
        repositories.events.append(
            Event("phase-started", _describe_start(transition.phased), name, cause_id=cause_id), at
        )
    return transition


def update_phased_operation(
    repositories: Repositories, state: ClusterState, operation: Operation, transition: Transition | None, at: float
) -> Operation:
    """Decide whether a running multi-phase operation has ended, store any change, and return the operation."""
    phased, following = state.cluster.phased, transition.phased if transition else None
    if phased is None or phased.operation_id != operation.id:
        ended = replace(operation, state=OperationState.SUPERSEDED)
    elif transition is not None and phased.phase == ROLLING_BACK:
        ended = replace(operation, state=OperationState.FAILED, error=f"{phased.error}. The etcd data was not changed")
    elif following is not None and following.phase == HALTED:
        error = f"{following.error}. The control plane stays stopped until another restore succeeds"
        ended = replace(operation, state=OperationState.FAILED, error=error)
    elif following is not None and following.phase == AWAITING_CONFIRMATION:
        ended = replace(operation, state=OperationState.SUCCEEDED)
    else:
        return operation
    ended = replace(ended, ended_at=at)
    repositories.operations.put(ended)
    repositories.events.append(make_operation_end_event(ended), at)
    return ended


def _describe_start(phased: PhasedOperation) -> str:
    cause = f" Cause: {phased.error}." if phased.error else ""
    return f"The {phased.noun} entered phase {phased.phase}: {tables.get_current_phase(phased).title}.{cause}"
