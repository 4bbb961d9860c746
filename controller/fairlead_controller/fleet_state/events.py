"""Builds event log entries for moves and observations, and tracks which event caused which.

The event that starts a move is the cause of later observations of the move's component.
"""

from __future__ import annotations

from fairlead_controller.model.event import Event
from fairlead_controller.model.move import Move, MoveAction
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.display.state_phrases import phrase_state
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.conditions import BOOT_FIREWALL, CORDONED_NODES, INGRESS_COLLISIONS, TAINTS
from fairlead_wire.protocol.object_targets import HelmTarget, decode_target
from fairlead_wire.protocol.task import TaskState

# The operation shows intermediate states live. The event log keeps only the states that users look up afterward.
LOGGED_STATES = frozenset(
    {TaskState.UNHEALTHY, TaskState.HEALTHY, TaskState.COMPLETED, TaskState.FAILED, TaskState.REMOVED}
)
_SUBJECT_NAMES = {
    Subject.TASK: "task",
    Subject.OBJECT: "object",
    Subject.REMOVAL: "removal",
    Subject.ORPHAN: "orphan",
    Subject.FILE: "file",
}
_MOVE_TEMPLATES = {
    MoveAction.CLAIM: "Add {node} to the cluster",
    MoveAction.PLACE: "Deploy {component} on {node}",
    MoveAction.CONFIGURE: "Configure {node}",
    MoveAction.REPLACE: "Replace {component} on {node}",
    MoveAction.REMOVE: "Remove {component} from {node}",
    MoveAction.RELEASE: "Remove {node} from the cluster",
}


class CauseTracker:
    """Remembers which event last started a change of each component on each node, as the cause of later events.

    The data is in memory only, because only new events need it.
    """

    def __init__(self) -> None:
        self._by_node: dict[str, dict[str, int]] = {}

    def record(self, node_id: str, component: str, event_id: int) -> None:
        """Remember the event that started a planned change of the component on the node."""
        self._by_node.setdefault(node_id, {})[component] = event_id

    def get_cause_id(self, node_id: str, component: str) -> int:
        """Return the ID of the event that last started a planned change of the component on the node.

        Falls back to the node's latest such event, then to 0.
        """
        causes = self._by_node.get(node_id, {})
        return causes.get(component) or max(causes.values(), default=0)

    def forget(self, node_id: str) -> None:
        """Discard the IDs of the events that started changes on a node."""
        self._by_node.pop(node_id, None)


def describe_move(move: Move) -> str:
    """Return a one-line description of a planned change on a node, for the event log."""
    summary = _MOVE_TEMPLATES[move.action].format(node=move.node, component=move.component or "a component")
    return f"{summary} ({'; '.join(move.details)})." if move.details else f"{summary}."


def make_move_event(move: Move, cluster: str, cause_id: int) -> Event:
    """Return the event that records the start of a planned change on a node."""
    return Event("move-begun", describe_move(move), cluster, move.node, move.component, cause_id)


def make_observation_event(
    node: str, cluster: str, previous: Observation | None, current: Observation, cause_id: int
) -> Event | None:
    """Return the event for a changed observation, or None if the change is not worth logging.

    Connectivity checks are reported as concerns instead. Members and workloads are only inputs for the planner.
    """
    if current.subject is Subject.ORPHAN:
        return None if previous is not None else _make_orphan_event(node, cluster, current)
    if current.subject is Subject.CONDITION:
        return _make_condition_event(node, cluster, previous, current)
    if current.subject in (Subject.QUESTION, Subject.MEMBERS, Subject.WORKLOADS) or (
        current.subject is Subject.FILE and current.state is not TaskState.FAILED
    ):
        return None
    is_unchanged = previous is not None and (previous.state, previous.hash) == (current.state, current.hash)
    if is_unchanged or current.state not in LOGGED_STATES:
        return None
    if isinstance(target := decode_target(current.name), HelmTarget):
        return _make_helm_release_event(node, cluster, target.key, current, cause_id)
    subject = _SUBJECT_NAMES.get(current.subject, "subject")
    state = current.state.word
    if current.subject is Subject.REMOVAL and current.state is TaskState.REMOVED:
        state = "done"
        if current.reason is ObservationReason.OBJECT_KEPT:
            return Event("object-kept", f"{current.name}: {current.message}", cluster, node, current.name, cause_id)
    message = f"{current.name} {phrase_state(current.state.word)}" + (
        f": {current.message}" if current.message else "."
    )
    return Event(f"{subject}-{state}", message, cluster, node, current.name, cause_id)


def _make_helm_release_event(node: str, cluster: str, key: str, current: Observation, cause_id: int) -> Event | None:
    """Return the event for the outcome of a change to a Helm release. Removing its pseudo-object changes no release."""
    if current.subject is not Subject.OBJECT or current.state is TaskState.REMOVED:
        return None
    phrase = "matches the spec" if current.state is TaskState.HEALTHY else phrase_state(current.state.word)
    detail = f": {shorten_excerpt(current.message).rstrip('.')}" if current.message else ""
    message = f"Release {key} {phrase}{detail}."
    return Event(f"object-{current.state.word}", message, cluster, node, current.name, cause_id)


def _make_condition_event(node: str, cluster: str, previous: Observation | None, current: Observation) -> Event | None:
    """Return the event for a node condition that became active or inactive, or None.

    Cordons and taints are settings rather than faults, so they are not logged. Ingresses and their certificates
    do not concern a node. The boot firewall blocks no pods.
    """
    was_active = previous is not None and previous.state is TaskState.UNHEALTHY
    is_logged = current.name not in (CORDONED_NODES, TAINTS, acme.CONDITION, INGRESS_COLLISIONS, BOOT_FIREWALL)
    if not is_logged or was_active == (current.state is TaskState.UNHEALTHY):
        return None
    if was_active:
        return Event(
            "concern-over", f"Node condition {current.name} on {node} no longer blocks new pods.", cluster, node
        )
    message = f"Node condition {current.name} on {node} blocks new pods: {current.message.rstrip('.')}."
    return Event("concern-begun", message, cluster, node)


def _make_orphan_event(node: str, cluster: str, current: Observation) -> Event:
    """Return the event for a container that runs on a node but is in no assignment."""
    message = (
        f"Found orphaned container {current.name} on {node}. Fairlead created the container, but the node's "
        "configuration does not include it. The container is left unchanged."
    )
    return Event("orphan-seen", message, cluster, node, current.name)
