"""Finds the concerns that keep a cluster, node or component from being healthy, and the work that each one blocks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.move import Move
from fairlead_controller.model.operation import Operation, OperationState, Step
from fairlead_controller.plan.desired.connectivity_checks import PODS
from fairlead_controller.plan.memo import with_pauses
from fairlead_controller.plan.rollout import moves, schedule
from fairlead_controller.plan.rollout.prefetch import describe_prefetch_failures
from fairlead_controller.plan.status import pod_startup
from fairlead_controller.plan.status.causes import Place
from fairlead_controller.plan.status.checks import CHANGE_FAILED, DOWNGRADE_BLOCKED, IMAGE_PULL_FAILED
from fairlead_controller.plan.status.component_concerns import FILES, LOGS_REMEDY, OBJECTS
from fairlead_controller.plan.status.helm_concerns import SUBJECT_PREFIX
from fairlead_controller.plan.status.node_concerns import NODE
from fairlead_controller.plan.status.node_steps import SETTLED_STATES, WAITING
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.display.state_phrases import phrase_state
from fairlead_wire.protocol.task import TaskState

_WAITING_STATES = (TaskState.PENDING.word, TaskState.PREPARING.word)
WATCH_HINT = "Run `fairlead status --watch` to follow the progress."
_IN_PROGRESS_TEMPLATES = {
    PODS: "The connectivity checks on {node} have not passed yet: {message}.",
    FILES: "The agent on {node} is still writing files: {message}.",
    OBJECTS: "The agent on {node} is still applying Kubernetes objects: {message}.",
}
"""Messages for steps that are not components."""


@dataclass(frozen=True)
class ExplainScope:
    """The cluster, node and component that a user wants explained. An empty name matches all.

    `component` can also be the subject of a Helm release.
    """

    cluster: str = ""
    node: str = ""
    component: str = ""

    @property
    def release(self) -> str:
        """The "NAMESPACE/NAME" of the Helm release to explain, or an empty string."""
        return self.component.removeprefix(SUBJECT_PREFIX) if self.component.startswith(SUBJECT_PREFIX) else ""

    def covers(self, node: str, component: str) -> bool:
        """Return whether the scope includes this component on this node."""
        return self.node in ("", node) and self.component in ("", component)


@dataclass(frozen=True)
class BlockingConcern:
    """A concern together with the nodes and components in scope that are waiting because of it."""

    concern: Concern
    waiting: tuple[Place, ...] = ()


def find_blocking_concerns(
    state: ClusterState,
    latest_operation: Operation | None,
    concerns: Sequence[Concern],
    steps: Sequence[Step],
    scope: ExplainScope,
) -> tuple[BlockingConcern, ...]:
    """Return the problems that affect the queried cluster, node or component, each with the changes that it blocks.

    `concerns` are all concerns of the cluster, and `steps` belong to its latest operation. The result is empty if
    everything in scope is healthy.
    """
    is_changing = latest_operation is not None and latest_operation.state is OperationState.RUNNING
    progressing, blocked_steps = _partition_steps(steps if is_changing else (), concerns)
    planned_moves = schedule.add_wait_reasons(state, moves.plan_moves(state))
    concerns_by_place = _index_by_place((*concerns, *progressing))
    rollout_blocker = _find_rollout_blocker(state, latest_operation, concerns)
    blocked_moves = [
        (blocker, (move.node, move.component))
        for move, blocker in _list_blocked_moves(planned_moves, concerns_by_place, rollout_blocker)
    ]
    blocked = [(blocker, place) for blocker, place in (*blocked_moves, *blocked_steps) if scope.covers(*place)]
    waiting = _group_by_blocker(blocked)

    def select_in_scope(candidates: Iterable[Concern]) -> list[Concern]:
        return [concern for concern in candidates if _is_in_scope(concern, state, scope)]

    in_scope = select_in_scope(concerns)
    if not in_scope and not waiting:  # nothing is wrong, so the first unfinished step is the answer
        in_scope = select_in_scope(progressing)[:1]
    return tuple(
        BlockingConcern(concern, tuple(waiting.get(concern, ()))) for concern in dict.fromkeys((*in_scope, *waiting))
    )


def _find_rollout_blocker(
    state: ClusterState, latest_operation: Operation | None, concerns: Sequence[Concern]
) -> Concern | None:
    """Return the concern that stops the whole rollout, so that the waiting moves do not report it again."""
    codes = [DOWNGRADE_BLOCKED, IMAGE_PULL_FAILED]
    if latest_operation and any(failure in latest_operation.error for failure in describe_prefetch_failures(state)):
        codes.append(CHANGE_FAILED)
    return next((concern for concern in concerns if concern.code in codes), None)


def _partition_steps(
    steps: Sequence[Step], concerns: Sequence[Concern]
) -> tuple[list[Concern], list[tuple[Concern, Place]]]:
    """Divide an operation's unfinished steps by whether their whole node has a concern, such as being unreachable.

    Return a concern for each step that can progress, and the node's concern with the place of each other step.
    """
    concerns_by_place = _index_by_place(concerns)
    progressing: list[Concern] = []
    blocked: dict[Concern, tuple[Concern, Place]] = {}
    for step_concern in _describe_steps_in_progress(steps):
        node = step_concern.nodes[0]
        node_concern = concerns_by_place.get((node, ""))
        if node_concern is None:
            progressing.append(step_concern)
        else:
            blocked[step_concern] = (node_concern, (node, step_concern.subject))
    return progressing, list(blocked.values())


def _group_by_blocker(blocked: Sequence[tuple[Concern, Place]]) -> Mapping[Concern, Sequence[Place]]:
    """Group the blocked places by their concern. Each concern is hashed once, because it may name every node."""
    groups: dict[Concern, list[Place]] = {}
    groups_by_identity: dict[int, list[Place]] = {}
    for blocker, place in blocked:
        if id(blocker) not in groups_by_identity:
            groups_by_identity[id(blocker)] = groups.setdefault(blocker, [])
        groups_by_identity[id(blocker)].append(place)
    return groups


def _is_in_scope(concern: Concern, state: ClusterState, scope: ExplainScope) -> bool:
    """Return whether a cluster problem affects the cluster, node or component that the user wants explained.

    An unreachable node affects every component that it runs.
    """
    if concern.subject in pod_startup.SUBJECTS:
        return scope.component in ("", PODS) and (not concern.nodes or scope.node in ("", *concern.nodes))
    if not concern.nodes:
        return not scope.node and scope.component in ("", concern.subject)
    if concern.subject == NODE and scope.component:
        node_ids = {node.name: node.id for node in state.fleet.nodes}
        assignments = (state.assignments.get(node_ids[name]) for name in concern.nodes if scope.node in ("", name))
        return any(
            assignment is not None and assignment.find_task(scope.component) is not None for assignment in assignments
        )
    return any(scope.covers(node, concern.subject) for node in concern.nodes)


def _index_by_place(concerns: Sequence[Concern]) -> Mapping[Place, Concern]:
    """Map each node and component pair, and each node as a whole, to the first cluster problem about it."""
    pairs = [
        ((node, "" if concern.subject == NODE else concern.subject), concern)
        for concern in concerns
        for node in concern.nodes
    ]
    return dict(reversed(pairs))


def _list_blocked_moves(
    moves: Sequence[Move], concerns_by_place: Mapping[Place, Concern], rollout_blocker: Concern | None
) -> Iterator[tuple[Move, Concern]]:
    """Yield each waiting planned change with the cluster problem that ultimately blocks it."""
    outstanding = {(move.node, move.component): move for move in reversed(moves)}
    blockers: dict[object, Concern] = {}
    for move in with_pauses(moves):
        if move.waits_for:
            last = _find_end_of_wait_chain(move, outstanding, concerns_by_place)
            subject = f"{last.component} on {last.node}" if last.component else last.node
            reason = f"{subject} is {last.waits_for.rstrip('.')}."
            fallback = rollout_blocker or Concern((last.node,), last.component, reason)
            blocker_key = last.waits_on if any(last.waits_on) else last.waits_for
            yield move, blockers.setdefault(blocker_key, concerns_by_place.get(last.waits_on, fallback))


def _find_end_of_wait_chain(
    move: Move, outstanding: Mapping[Place, Move], concerns_by_place: Mapping[Place, Concern]
) -> Move:
    """Follow planned changes that wait for each other, and return the last one, which blocks the others."""
    visited = {move.key}
    while move.waits_on not in concerns_by_place:
        next_move = outstanding.get(move.waits_on)
        if next_move is None or not next_move.waits_for or next_move.key in visited:
            break
        visited.add(next_move.key)
        move = next_move
    return move


def _describe_steps_in_progress(steps: Sequence[Step]) -> Iterator[Concern]:
    """Yield a concern for each unfinished step of an operation, so that it can be reported as a blocker.

    Running steps come before the steps that wait for them, each group in dependency order. Waiting moves are omitted,
    because they report their own blockers.
    """
    for step in sorted(
        steps, key=lambda step: (not step.node, step.component in _IN_PROGRESS_TEMPLATES, step.state in _WAITING_STATES)
    ):
        if _is_in_progress(step):
            is_starting = step.state == TaskState.STARTING.word and step.message
            remedy = (
                LOGS_REMEDY.format(node=step.node, component=step.component)
                if is_starting and step.node
                else WATCH_HINT
            )
            yield Concern(
                (step.node,),
                step.component,
                _describe_step(step),
                cure=remedy,
                since=step.since,
                describes_exit=step.describes_exit,
            )


def _is_in_progress(step: Step) -> bool:
    """Return whether a step has started and has not finished. The steps for pods and files count while they wait."""
    if step.component in (PODS, FILES):
        return step.state == WAITING
    return step.state not in (WAITING, *SETTLED_STATES)


def _describe_step(step: Step) -> str:
    """Return a sentence that describes an unfinished step of an operation, such as a component that is starting."""
    if step.component in _IN_PROGRESS_TEMPLATES:
        return _IN_PROGRESS_TEMPLATES[step.component].format(node=step.node, message=step.message.rstrip("."))
    subject = " on ".join(filter(None, (step.component, step.node)))
    message = shorten_excerpt(step.message).rstrip(".")
    state_phrase = phrase_state(step.state)
    if not message:
        return (
            f"{subject} has not started yet." if step.state == TaskState.PENDING.word else f"{subject} {state_phrase}."
        )
    if step.state == TaskState.FETCHING.word:  # the message of this state names the activity and the image
        return f"{subject} is {message}."
    return f"{subject} {state_phrase}: {message}."
