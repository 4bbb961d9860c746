"""Builds the progress steps of one node, and describes its failures."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_controller.model.cluster_state import NodeObservations
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.operation import Step
from fairlead_controller.plan.catalog import REMOVAL_ORDER
from fairlead_controller.plan.desired.objects import iter_core_objects
from fairlead_controller.plan.observations import (
    ObservedStatus,
    get_object_status,
    get_removal_status,
    get_task_status,
    list_failed_files,
)
from fairlead_controller.plan.rollout.moves import HOST_COMPONENT, find_host_removal
from fairlead_controller.plan.rollout.node_diff import (
    NodeDiff,
    NodeRemoval,
    get_component_rank,
    sort_for_replacement,
)
from fairlead_wire.protocol.assignment import Removal, RemovalKind
from fairlead_wire.protocol.object_targets import NodeDrain, WorkloadReadiness
from fairlead_wire.protocol.task import TaskSpec, TaskState

WAITING = "waiting"
OBJECTS = "objects"
CONFIGURATION = "configuration"
SETTLED_STATES = frozenset(state.word for state in TaskState if state.is_settled)


class NodeStepBuilder:
    """Builds the progress steps of one node from its diff, moves and observations."""

    def __init__(self, node_diff: NodeDiff | NodeRemoval, moves: tuple[Move, ...], observed: NodeObservations) -> None:
        self._node_diff = node_diff
        self._observed = observed
        self._outstanding = {move.component: move for move in moves if move.action in _COMPONENT_ACTIONS}
        self._configure_move = next((move for move in moves if move.action is MoveAction.CONFIGURE), None)
        self._release_move = next((move for move in moves if move.action is MoveAction.RELEASE), None)

    def build_steps(self) -> Iterator[Step]:
        """Yield all steps of the node in display order."""
        return (
            self._build_staying_node_steps(self._node_diff)
            if isinstance(self._node_diff, NodeDiff)
            else self._build_leaving_node_steps(self._node_diff)
        )

    def _build_staying_node_steps(self, node_diff: NodeDiff) -> Iterator[Step]:
        """Yield the progress steps for the components, removals and objects of a node that stays in its cluster."""
        for task in sort_for_replacement(node_diff.desired.tasks):
            yield self._build_task_step(node_diff, task)
        for task in node_diff.dropped_tasks:
            yield self._build_waiting_step(task.component)
        for removal in node_diff.pending_removals:
            if removal.kind is not RemovalKind.OBJECT:
                yield self._build_removal_step(removal)
        if node_diff.desired.objects:
            yield self._build_objects_step(node_diff)
        elif self._configure_move is not None and self._configure_move.waits_for:
            yield Step(node_diff.node.name, CONFIGURATION, WAITING, self._configure_move.waits_for)

    def _build_task_step(self, node_diff: NodeDiff, task: TaskSpec) -> Step:
        """Build a component's progress step from its reported status, or a waiting step until its change starts."""
        status = get_task_status(self._observed, node_diff.current.find_task(task.component) or task)
        if task.component in self._outstanding and not status.failed:
            return self._build_waiting_step(task.component)
        return self._build_step(task.component, status)

    def _build_objects_step(self, node_diff: NodeDiff) -> Step:
        """Return one step that summarizes all Kubernetes objects that belong to no add-on."""
        move = self._configure_move
        if move is not None:
            return Step(node_diff.node.name, OBJECTS, WAITING, move.waits_for)
        # The progress of a drain or a workload check is reported by the operation that waits for it.
        statuses = [
            get_object_status(self._observed, spec)
            for spec in iter_core_objects(node_diff.current)
            if not isinstance(spec.target, (NodeDrain, WorkloadReadiness))
        ]
        statuses += (
            get_removal_status(self._observed, removal)
            for removal in node_diff.pending_removals
            if removal.kind is RemovalKind.OBJECT
        )
        worst = max(
            statuses,
            key=lambda status: (not status.is_settled, status.failed),
            default=ObservedStatus(TaskState.HEALTHY),
        )
        if worst.is_settled:
            return self._build_step(OBJECTS, ObservedStatus(TaskState.HEALTHY))
        applied_count = sum(status.is_settled for status in statuses)
        detail = f" ({worst.message})" if worst.message else ""
        return Step(
            node_diff.node.name,
            OBJECTS,
            worst.state.word,
            f"{applied_count} of {len(statuses)} objects applied{detail}",
        )

    def _build_leaving_node_steps(self, node_diff: NodeRemoval) -> Iterator[Step]:
        """Yield the progress steps for removing each component from a leaving node, and for cleaning up its host."""
        removals = {removal.name: removal for removal in node_diff.current.removals if removal.kind is RemovalKind.TASK}
        names = {task.component for task in node_diff.current.tasks} | set(removals)
        for name in sorted(names, key=lambda name: (get_component_rank(REMOVAL_ORDER, name), name)):
            yield self._build_removal_step(removals[name]) if name in removals else self._build_waiting_step(name)
        host = find_host_removal(node_diff)
        step = self._build_removal_step(host) if host is not None else self._build_waiting_step(HOST_COMPONENT)
        waits_for = self._release_move.waits_for if self._release_move is not None else ""
        yield replace(step, state=WAITING, message=waits_for) if waits_for and step.state in SETTLED_STATES else step

    def _build_removal_step(self, removal: Removal) -> Step:
        """Build the progress step for the removal of a component or the cleanup of the host."""
        name = HOST_COMPONENT if removal.kind is RemovalKind.HOST else removal.name
        return self._build_step(name, get_removal_status(self._observed, removal))

    def _build_waiting_step(self, component: str) -> Step:
        """Return the step of a component whose move has not started, with the reason that it waits."""
        move = self._outstanding.get(component)
        return Step(self._node_diff.node.name, component, WAITING, move.waits_for if move is not None else "")

    def _build_step(self, component: str, status: ObservedStatus) -> Step:
        """Build the progress step of a component on this node from the status that its agent reported."""
        node = self._node_diff.node.name
        since = status.at / 1000
        return Step(node, component, status.state.word, status.message, since, status.reason.describes_exit)


_COMPONENT_ACTIONS = (MoveAction.PLACE, MoveAction.REPLACE, MoveAction.REMOVE)


def describe_node_failures(node_diff: NodeDiff | NodeRemoval, observed: NodeObservations) -> Iterator[str]:
    """Yield a message for each failed task, file, object or removal of a node."""
    if not any(observation.state is TaskState.FAILED for observation in observed.values()):
        return  # the usual case, which needs no comparison of tasks
    if isinstance(node_diff, NodeDiff):
        yield from _describe_assignment_failures(node_diff, observed)
    for removal in node_diff.current.removals:
        name = f"removing {removal.name} from {node_diff.node.name}"
        yield from describe_failure(name, get_removal_status(observed, removal))


def _describe_assignment_failures(node_diff: NodeDiff, observed: NodeObservations) -> Iterator[str]:
    """Yield a message for each failed task, file or object of a node that stays in the cluster."""
    for task in sort_for_replacement(node_diff.current.tasks):
        if node_diff.desired.find_task(task.component) == task:
            yield from describe_failure(f"{task.component} on {node_diff.node.name}", get_task_status(observed, task))
    for path, error in list_failed_files(observed, node_diff.current):
        yield f"the agent on {node_diff.node.name} cannot write {path}: {error}"
    for spec in iter_core_objects(node_diff.current):
        yield from describe_failure(f"applying {spec.name}", get_object_status(observed, spec))


def describe_failure(name: str, status: ObservedStatus) -> Iterator[str]:
    """Yield "NAME failed" with the agent's message if the reported status of `name` is a failure."""
    if status.failed:
        yield f"{name} failed: {status.message}" if status.message else f"{name} failed"
