"""Plans the current phase of a multi-phase operation, and decides when the next phase starts."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.operation import Step
from fairlead_controller.model.phased_operation import (
    AWAITING_CONFIRMATION,
    DISCARDING,
    HALTED,
    ROLLING_BACK,
    PhasedOperation,
)
from fairlead_controller.plan.operations.restore import tables
from fairlead_controller.plan.operations.restore.phase import NodeState, PhaseEnd, Transition
from fairlead_controller.plan.operations.restore.restore_assignments import clear_operation_entries
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.protocol.assignment import Assignment, normalize_assignment
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class PhasePlan:
    """The assignments that the current phase changes, by node ID, and the steps that the phase waits for."""

    assignments: Mapping[str, Assignment] = field(default_factory=dict)
    pending: tuple[Step, ...] = ()


def plan_phase(state: ClusterState) -> PhasePlan:
    """Return the assignment changes and the pending steps of the cluster's current phase.

    Without a multi-phase operation, the nodes are released from the previous one.
    """
    phased = state.cluster.phased
    if phased is None:
        return PhasePlan(_list_changes(state, partial(clear_operation_entries, state, None)))
    phase = tables.get_current_phase(phased)
    assignments = _list_changes(state, partial(phase.desired, state, phased))
    return PhasePlan(assignments, tuple(phase.pending(state, phased)))


def _list_changes(state: ClusterState, build_assignment: Callable[[NodeState], Assignment]) -> dict[str, Assignment]:
    """Return the assignments that differ from the current ones, by node ID."""
    changed = {}
    for node in _list_affected_nodes(state):
        current = node.current
        desired = build_assignment(node)
        if desired != current and not normalize_assignment(desired).has_same_content(normalize_assignment(current)):
            changed[node.node.id] = replace(normalize_assignment(desired), revision=current.revision + 1)
    return changed


def _list_affected_nodes(state: ClusterState) -> list[NodeState]:
    """Return all nodes while an operation runs. Afterward, return its members and the nodes that it still holds."""
    phased = state.cluster.phased
    cluster_diff = compute_cluster_diff(state)
    nodes: tuple[NodeState, ...] = (*cluster_diff.staying, *cluster_diff.leaving)
    adopted = [node for node in nodes if node.node.id not in state.fleet.observed_only]
    if phased is not None and phased.is_running:
        return adopted
    member_ids = phased.restore.member_ids if phased else ()
    return [node for node in adopted if _has_restore_entries(node.current) or node.node.id in member_ids]


def _has_restore_entries(assignment: Assignment) -> bool:
    """Return whether a restore has stopped components or assigned actions. Rolling operations own theirs."""
    return bool(assignment.stopped) or any(not action.kind.is_rolling for action in assignment.actions)


def advance_phase(
    state: ClusterState, plan: PhasePlan, now: float, snapshot_names: Set[str] = frozenset()
) -> Transition | None:
    """Return the transition to the next phase, or None if the current phase continues.

    A phase ends only after its assignments are stored, so that its condition is checked against them.
    """
    phased = state.cluster.phased
    if phased is None or plan.assignments:
        return None
    phase = tables.get_current_phase(phased)
    failed = next((step for step in plan.pending if step.state == TaskState.FAILED.word), None)
    if failed is not None and phase.can_roll_back:
        return Transition(fail_phase(phased, f"{failed.component} failed on {failed.node}: {failed.message}", now))
    if plan.pending:
        return None
    if phased.phase in (ROLLING_BACK, DISCARDING):
        return Transition(phased.unconfirmed if phased.phase == ROLLING_BACK else None)
    result = phase.result(PhaseEnd(state, phased, now, snapshot_names))
    if result.error or result.phased is None:
        return Transition(fail_phase(phased, result.error, now))
    return replace(result, phased=_start_next_phase(result.phased, now))


def fail_phase(phased: PhasedOperation, error: str, now: float) -> PhasedOperation:
    """Return an operation that rolls back because of `error`, or halts if there is nothing to roll back to."""
    phase = HALTED if phased.irreversible else ROLLING_BACK
    return replace(phased, phase=phase, phase_started_at=now, failed_phase=phased.phase, error=error.rstrip("."))


def _start_next_phase(phased: PhasedOperation, now: float) -> PhasedOperation:
    names = [*(phase.name for phase in tables.list_phases(phased)), AWAITING_CONFIRMATION]
    following = replace(phased, phase=names[names.index(phased.phase) + 1], phase_started_at=now)
    return following if tables.get_current_phase(following).can_roll_back else replace(following, unconfirmed=None)
