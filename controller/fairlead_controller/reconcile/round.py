"""Plans one reconcile round from a cluster's state. `round_storage` stores the result. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.model.move import Move
from fairlead_controller.model.operation import Operation, OperationKind, Step
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_controller.plan.observations import count_unwritten_files
from fairlead_controller.plan.operations.restore.advance import PhasePlan, plan_phase
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.rollout import moves as move_planner
from fairlead_controller.plan.rollout import prefetch, schedule
from fairlead_controller.plan.rollout.draining import PendingDrain, list_pending_drains
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.schedule import StateChanges
from fairlead_controller.plan.status.node_progress import narrow_progress
from fairlead_controller.plan.status.node_steps import WAITING
from fairlead_controller.plan.status.progress import Progress, compute_progress
from fairlead_controller.reconcile.transitions import (
    add_rolling_progress,
)
from fairlead_wire.protocol.assignment import Assignment

PLACEMENT_STEP = "placement"
FILES_STEP = "files"
_EMPTY_ASSIGNMENT = Assignment()


@dataclass(frozen=True)
class RoundPlan:
    """One reconcile round's plan: the node changes that can start now, what to store, and the cluster's progress."""

    state: ClusterState
    ready: tuple[Move, ...]
    changes: StateChanges
    progress: Progress
    drains: tuple[PendingDrain, ...] = ()
    phase: PhasePlan = field(default_factory=PhasePlan)
    is_partial: bool = False
    """Whether more changes could start than fit into one round."""

    @property
    def is_waiting_for_connectivity(self) -> bool:
        """Whether the cluster waits only for connectivity checks."""
        return self.progress.done and not self.ready and not self.progress.answered

    def has_pending_connectivity(self, running: Sequence[Operation]) -> bool:
        """Return whether the cluster, or one of the running operations, waits only for connectivity checks."""
        measured = (self.measure_progress(operation, running) for operation in running)
        return self.is_waiting_for_connectivity or (
            not self.ready
            and any(operation_progress.done and not operation_progress.answered for operation_progress in measured)
        )

    def measure_progress(self, operation: Operation, running: Sequence[Operation]) -> Progress:
        """Return the rollout progress of one running operation, narrowed to its node if it has one."""
        if operation.kind is OperationKind.REBOOT:  # each wave has waited for its own nodes
            return replace(self.progress, done=self.state.cluster.rolling is None, failure="")
        if not operation.node:
            awaits_releases = operation.kind is OperationKind.APPLY and self.state.cluster.rolling is None
            return self.progress.include_helm_releases() if awaits_releases else self.progress
        return narrow_progress(self.state, self.progress, operation, is_alone=len(running) == 1)


def plan_round(state: ClusterState) -> RoundPlan:
    """Plan one reconcile round: the node changes that can start now, what to store, and the cluster's progress.

    No I/O.
    """
    phase = plan_phase(state)
    if is_running(state.cluster):
        changes = StateChanges(assignments=phase.assignments)
        return RoundPlan(state, (), changes, Progress(phase.pending, done=False, failure=""), phase=phase)
    moves = schedule.add_wait_reasons(state, move_planner.plan_moves(state))
    startable = tuple(move for move in moves if not move.waits_for)
    ready = schedule.limit_moves(state, startable)
    changes = schedule.apply_moves(state, ready)
    pending_drains = list_pending_drains(state, compute_cluster_diff(state))
    # A node's moves go first. The change that a finished multi-phase operation needs follows in the next round.
    changes = replace(changes, assignments={**phase.assignments, **changes.assignments})
    progress = add_rolling_progress(state, _compute_progress(state, moves))
    return RoundPlan(state, ready, changes, progress, pending_drains, phase, len(ready) < len(startable))


def compute_round_progress(state: ClusterState) -> Progress:
    """Return the progress that `plan_round` would report, without building the next assignments."""
    if is_running(state.cluster):
        return plan_round(state).progress
    moves = schedule.add_wait_reasons(state, move_planner.plan_moves(state))
    return add_rolling_progress(state, _compute_progress(state, moves))


def _compute_progress(state: ClusterState, moves: tuple[Move, ...]) -> Progress:
    """Return a cluster's rollout progress: its components, plus pending node placement, etcd membership and files."""
    component_progress = compute_progress(state, moves)
    waiting = (*_list_placement_steps(state), *_list_membership_steps(state), *_list_file_steps(state))
    failure = component_progress.failure or next(prefetch.describe_prefetch_failures(state), "")
    return replace(
        component_progress,
        steps=(*waiting, *component_progress.steps),
        done=component_progress.done and not waiting,
        failure=failure,
    )


def _list_placement_steps(state: ClusterState) -> Iterator[Step]:
    """Yield a waiting step if the cluster has too few suitable nodes. Such a cluster has no moves but is not done."""
    if problems := place_nodes(state.cluster, state.fleet).problems:
        yield Step("", PLACEMENT_STEP, WAITING, "; ".join(problems))


def _list_membership_steps(state: ClusterState) -> Iterator[Step]:
    """Yield a waiting step if a node waits to join or leave etcd. Such a node has no moves in the meantime."""
    if message := plan_membership(state).waits_for:
        yield Step("", ETCD, WAITING, message)


def _list_file_steps(state: ClusterState) -> Iterator[Step]:
    """Yield a waiting rollout step for each node whose agent has not written all its files and certificates.

    Such a change makes no component unhealthy, so it is done only when the agent reports the files as written.
    """
    node_ids = (claim.node_id for claim in state.fleet.list_claims(state.cluster.name))
    inputs = (
        (id, (state.fleet.get_node(id).name, state.assignments.get(id, _EMPTY_ASSIGNMENT), state.get_observations(id)))
        for id in node_ids
    )
    for steps in _FILE_STEPS_MEMO.get_many(state.cluster.name, inputs).values():
        yield from steps


def _compute_node_file_steps(node: str, assignment: Assignment, observed: NodeObservations) -> tuple[Step, ...]:
    """Return a waiting step if the node has not written all files and certificates of its assignment."""
    total = len(assignment.files) + len(assignment.certificates)
    unwritten = count_unwritten_files(observed, assignment)
    return (Step(node, FILES_STEP, WAITING, f"{total - unwritten} of {total} files written"),) if unwritten else ()


_FILE_STEPS_MEMO = ClusterMemo(_compute_node_file_steps)
