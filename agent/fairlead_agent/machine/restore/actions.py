"""Decides when each action of the assignment runs, and reports its state.

Actions run one at a time in the order of `ActionKind`, and each waits until all earlier ones have completed. A failed
action is retried for as long as it is assigned, because an operation cannot always be rolled back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from fairlead_agent.machine.instructions import EnsureImage, Instruction, PerformAction
from fairlead_agent.machine.outcomes import Failed, FailureKind
from fairlead_agent.machine.restore.stopping import ETCD, has_stopped
from fairlead_agent.machine.view import ActionFailure, Backoff, Moment, View
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskState

MAX_ATTEMPTS = 5
"""An action is reported as failed after this many errors that no outage of Docker or the controller explains."""
FAILED_RETRY_SECONDS = 30.0
NEEDS_IMAGE = frozenset({ActionKind.INSPECT_ETCD_DATA, ActionKind.SAVE_ETCD_DATA, ActionKind.STAGE_ETCD_DATA})
_MOVES_DATA = frozenset({ActionKind.SWITCH_ETCD_DATA, ActionKind.SET_ASIDE_ETCD_DATA})
_NEEDS_STOPPED_ETCD = _MOVES_DATA | {ActionKind.INSPECT_ETCD_DATA, ActionKind.SAVE_ETCD_DATA}
# Staging may have to download the snapshot. Nothing is deleted while the controller is unreachable.
_NEEDS_CONTROLLER = frozenset(
    {ActionKind.STAGE_ETCD_DATA, ActionKind.DISCARD_STAGED_ETCD_DATA, ActionKind.DISCARD_PREVIOUS_ETCD_DATA}
)
_OUTAGES = (FailureKind.ENGINE_AWAY, FailureKind.CONTROLLER_AWAY, FailureKind.NO_IMAGE)
_ORDER = tuple(ActionKind)


def get_action_key(action: Action) -> str:
    """Return the key of an action's result. An operation moves the data once, even if the parameters change."""
    return f"action/{action.kind.value}/{action.operation_id if action.kind in _MOVES_DATA else action.digest}"


def plan_actions(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield the instructions that pull the images of the pending actions, and that perform the first of them."""
    pending = [action for action in _list_pending(view) if not _find_refusal(view, action)]
    if not pending or not view.docker_up or not view.listed or view.persistent.removed:
        return
    for action in pending:
        if _is_image_missing(view, action) and view.is_lane_free(f"image/{action.etcd.image}", now):
            yield EnsureImage(action.etcd.image)
    if not _describe_blocker(view, pending[0]) and view.is_lane_free(PerformAction.LANE, now):
        yield PerformAction(view.assignment.cluster, view.assignment.node, pending[0])


def describe_data_blocker(view: View, component: str) -> str:
    """Return which action on etcd's data must finish before the component may start, or "" if there is none."""
    if component != ETCD:
        return ""
    actions = [action for action in _list_pending(view) if action.kind in _MOVES_DATA]
    running = view.in_flight.get(PerformAction.LANE)
    if isinstance(running, PerformAction) and running.action.kind in _NEEDS_STOPPED_ETCD:
        actions.append(running.action)
    return f"waiting for action {actions[0].kind.value} to complete" if actions else ""


def observe_actions(view: View) -> Iterator[Observation]:
    """Yield the status report of each assigned action."""
    for action in view.assignment.actions:
        snapshots = view.persistent.completed_actions.get(get_action_key(action))
        state, message = _derive_state(view, action) if snapshots is None else (TaskState.COMPLETED, "")
        yield Observation(Subject.ACTION, action.kind.value, action.digest, state, message, snapshots=snapshots or ())


def record_completion(view: View, instruction: PerformAction, value: tuple[Snapshot, ...], now: Moment) -> View:
    """Store the result of an action in the persistent state, unless the action is no longer assigned."""
    completed = {**view.persistent.completed_actions, get_action_key(instruction.action): value}
    return drop_unassigned_results(replace(view, persistent=replace(view.persistent, completed_actions=completed)))


def record_action_failure(view: View, instruction: PerformAction, outcome: Failed, now: Moment) -> View:
    """Store the error of an action, and delay the next attempt if the action now counts as failed."""
    key = get_action_key(instruction.action)
    if key not in map(get_action_key, view.assignment.actions):
        return replace(view, backoffs={lane: item for lane, item in view.backoffs.items() if lane != instruction.lane})
    previous = view.action_failures.get(key)
    attempts = (previous.attempts if previous is not None else 0) + (outcome.kind not in _OUTAGES)
    failure = ActionFailure(
        outcome.message, attempts, outcome.kind is FailureKind.PERMANENT or attempts >= MAX_ATTEMPTS
    )
    view = replace(view, action_failures={**view.action_failures, key: failure})
    if outcome.kind is FailureKind.NO_IMAGE:
        return replace(view, images=view.images - {instruction.action.etcd.image})
    if failure.is_permanent:
        backoff = Backoff(view.count_failures(instruction.lane), now.monotonic + FAILED_RETRY_SECONDS, outcome.message)
        return replace(view, backoffs={**view.backoffs, instruction.lane: backoff})
    return view


def drop_unassigned_results(view: View) -> View:
    """Forget the results and errors of actions that are no longer assigned."""
    keys = {get_action_key(action) for action in view.assignment.actions}
    completed: Mapping[str, tuple[Snapshot, ...]] = {
        key: result for key, result in view.persistent.completed_actions.items() if key in keys
    }
    failures = {key: failure for key, failure in view.action_failures.items() if key in keys}
    return replace(view, persistent=replace(view.persistent, completed_actions=completed), action_failures=failures)


def _list_pending(view: View) -> list[Action]:
    """Return the assigned actions that have not completed, in the order in which they run."""
    completed = view.persistent.completed_actions
    pending = (action for action in view.assignment.actions if get_action_key(action) not in completed)
    return sorted(pending, key=lambda action: _ORDER.index(action.kind))


def _find_refusal(view: View, action: Action) -> str:
    """Return why this agent never performs an action, or "" if it may."""
    if action.kind is ActionKind.UNSPECIFIED:
        return "the agent does not support this action. Upgrade it to the controller's version"
    return view.refusals.get(get_action_key(action), "")


def _is_image_missing(view: View, action: Action) -> bool:
    """Return whether an action needs an image that is not known to be on the node."""
    return action.kind in NEEDS_IMAGE and action.etcd.image not in view.images


def _describe_blocker(view: View, action: Action) -> str:
    """Return what a pending action is waiting for, or "" if it can run."""
    first = _list_pending(view)[0]
    if first != action:
        return f"waiting for action {first.kind.value} to complete"
    if not view.docker_up or not view.listed:
        return "waiting for Docker to respond"
    if action.kind in _NEEDS_CONTROLLER and not view.online:
        return "waiting for the agent to reconnect to the controller"
    if action.kind is ActionKind.REBOOT and (not view.online or view.assignment.revision < view.announced_revision):
        return "waiting for the controller to confirm the reboot"  # a user may have canceled it
    if _is_image_missing(view, action):
        backoff = view.backoffs.get(f"image/{action.etcd.image}")
        return f"fetching image {action.etcd.image}" + (f": {backoff.message}" if backoff is not None else "")
    if action.kind in _NEEDS_STOPPED_ETCD and not has_stopped(view, ETCD):
        return "waiting for etcd to stop"
    return ""


def _derive_state(view: View, action: Action) -> tuple[TaskState, str]:
    """Return the state and message to report for an action that has not completed."""
    if refusal := _find_refusal(view, action):
        return TaskState.FAILED, refusal
    failure, running = view.action_failures.get(get_action_key(action)), view.in_flight.get(PerformAction.LANE)
    if failure is not None and failure.is_permanent:
        return TaskState.FAILED, failure.message
    last_error = f"{failure.message.rstrip('.')} (will retry)" if failure is not None else ""
    if isinstance(running, PerformAction):
        if running.action == action:
            return TaskState.STARTING, last_error
        return TaskState.PENDING, f"waiting for action {running.action.kind.value} to complete"
    return TaskState.PENDING, _describe_blocker(view, action) or last_error
