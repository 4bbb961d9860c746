"""Uses the event log to trace a component's state back to its cause and to the user who requested the change."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile

from fairlead_controller.model.event import Event
from fairlead_controller.model.explanation import Fact
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.formatting import join_names

MOVE_BEGUN = "move-begun"
REVISION_REAPPLIED = "revision-reapplied"
_HEALTHY_KINDS = frozenset(("task-healthy", "task-completed"))
_UNHEALTHY_KINDS = frozenset(("task-unhealthy", "task-failed"))
CONTAINER_DIED = "container-died"
_DOCKER_AWAY = "docker-away"


@dataclass(frozen=True)
class _IncidentType:
    """The messages for one kind of incident that Fairlead did not cause, such as a Docker outage.

    `resolved_message` is used once the incident is over.
    """

    message: str
    remedy: str = ""
    resolved_message: str = ""


_INCIDENTS = {
    "container-missing": _IncidentType(
        "the {component} container was removed outside Fairlead",
        resolved_message="Fairlead recreated the {component} container after something else removed it",
    ),
    "container-hung": _IncidentType("Fairlead restarted the {component} container after failed liveness probes"),
    _DOCKER_AWAY: _IncidentType(
        "Docker on {node} is not responding",
        "Run `systemctl status docker` on {node}.",
        "Docker on {node} temporarily stopped responding",
    ),
    "journal-failed": _IncidentType(
        "the agent on {node} cannot save its state to disk", "Free up disk space on {node}."
    ),
}
CAUSE_WINDOW_SECONDS = 120.0
"""A node-wide event counts as the cause of a state that begins within this time of it."""

Place = tuple[str, str]
"""A node name and a component name."""


@dataclass(frozen=True)
class RequestedChange:
    """An operation together with the event that records who requested it.

    `paths` lists the spec fields that the revision changed, and is empty for the first revision.
    """

    operation: Operation
    event: Event
    paths: tuple[str, ...] = ()

    @property
    def fact(self) -> Fact:
        """The statement of who requested this cluster change and when, for a `fairlead why` explanation."""
        return Fact(self._message, self.event.at, event_id=self.event.id)

    @property
    def _message(self) -> str:
        """The sentence that says which user deleted the cluster, requested a node change or applied a revision."""
        user = self.event.principal
        operation = self.operation
        if operation.kind is OperationKind.DELETE:
            return f"{user} deleted cluster {operation.cluster}"
        if operation.node or operation.kind is not OperationKind.APPLY:
            return f"{user} requested {operation.subject}"
        again = " again" if self.event.kind == REVISION_REAPPLIED else ""
        changes = f", which changes {join_names(self.paths)}" if self.paths else ""
        return f"{user} applied revision {operation.revision} of cluster {operation.cluster}{again}{changes}"


@dataclass(frozen=True)
class EventHistory:
    """The parts of the event log that are needed to explain a state.

    `events` has the events of each component and its node, newest first. `changes` is keyed by the ID of the event that
    started each change. `newest` is the cluster's latest change.
    """

    events: Mapping[Place, Sequence[Event]] = field(default_factory=dict)
    changes: Mapping[int, RequestedChange] = field(default_factory=dict)
    newest: RequestedChange | None = None


@dataclass(frozen=True)
class CauseChain:
    """The facts that led to a state, each caused by the next, and a remedy if one is known."""

    facts: tuple[Fact, ...] = ()
    remedy: str = ""


def find_causes(
    history: EventHistory,
    place: Place,
    since: float,
    is_exit_described: bool = False,
    is_healthy: bool = False,
    is_docker_down: bool = False,
) -> CauseChain:
    """Return the chain of causes for a component's state, or an empty chain if the event log has none.

    `since` is when the state began, or 0 to use the component's last move. `is_exit_described` is set if the state's
    own message describes the container's exit, which is then not repeated. Events from before the component was last
    healthy are not considered. `is_docker_down` is the agent's current report. The event log cannot show that, because
    no event ends an outage that began with a shutdown.
    """
    recent = _list_events_since_healthy(history.events.get(place, ()), is_healthy)
    if not since:
        since = next((event.at for event in recent if event.kind == MOVE_BEGUN), 0.0)
    relevant = [event for event in recent if _can_be_cause(event, since, is_docker_down)]
    if incident := next((event for event in relevant if event.kind in _INCIDENTS), None):
        return _explain_incident(incident, is_docker_down, is_healthy)
    if not is_healthy:
        relevant = [event for event in relevant if not _was_confirmed_before(history, event, since)]
    facts = tuple(_describe_last_move(history, relevant, place))
    if not facts and not is_exit_described:
        facts = tuple(_describe_last_exit(relevant))
    return CauseChain(facts)


def _list_events_since_healthy(events: Sequence[Event], is_healthy: bool) -> tuple[Event, ...]:
    """Return the events after a component was last healthy, or those that led to its recovery if it is healthy now."""
    remaining = iter(events)
    if is_healthy:  # skip everything up to the recovery event, which is the state being explained
        for event in remaining:
            if event.kind in _HEALTHY_KINDS:
                break
    return tuple(takewhile(lambda event: event.kind not in _HEALTHY_KINDS, remaining))


def _can_be_cause(event: Event, since: float, is_docker_down: bool) -> bool:
    """Return whether an event can explain a state that began at `since`. A node-wide event must be close or ongoing."""
    is_ongoing = event.kind == _DOCKER_AWAY and is_docker_down
    return bool(event.component) or abs(since - event.at) <= CAUSE_WINDOW_SECONDS or is_ongoing


def _was_confirmed_before(history: EventHistory, event: Event, since: float) -> bool:
    """Return whether an event belongs to a change that succeeded before the fault began, so it is not the cause."""
    change = history.changes.get(event.cause_id) if event.kind == MOVE_BEGUN else None
    if change is None or change.operation.state is not OperationState.SUCCEEDED:
        return False
    return event.at <= change.operation.ended_at < since


def _explain_incident(event: Event, is_docker_down: bool, is_healthy: bool) -> CauseChain:
    """Return the cause chain for an incident that Fairlead did not cause, such as a Docker outage."""
    incident_type = _INCIDENTS[event.kind]
    names = {"node": event.node, "component": event.component}
    is_ongoing = event.kind == _DOCKER_AWAY and is_docker_down
    is_over = not is_ongoing if event.kind == _DOCKER_AWAY else is_healthy and incident_type.resolved_message != ""
    fact = _build_fact(event, (incident_type.resolved_message if is_over else incident_type.message).format(**names))
    return CauseChain((replace(fact, lasts=is_ongoing),), "" if is_over else incident_type.remedy.format(**names))


def find_last_transition_time(history: EventHistory, place: Place, is_healthy: bool) -> float:
    """Return when a component last became healthy or unhealthy, or 0 if the event log does not say."""
    kinds = _HEALTHY_KINDS if is_healthy else _UNHEALTHY_KINDS
    return next((event.at for event in history.events.get(place, ()) if event.kind in kinds), 0.0)


def _describe_last_exit(recent: Sequence[Event]) -> Iterator[Fact]:
    """Yield a fact for the container's last exit, whose message includes the number of exits."""
    last = next((event for event in recent if event.kind == CONTAINER_DIED), None)
    if last is not None:
        yield _build_fact(last, last.message.rstrip("."))


def _describe_last_move(history: EventHistory, recent: Sequence[Event], place: Place) -> Iterator[Fact]:
    """Yield statements about Fairlead's last change to a component, or else its node, and the request behind it."""
    moves = sorted((event for event in recent if event.kind == MOVE_BEGUN), key=lambda event: not event.component)
    for move in moves[:1]:
        node, component = place
        action = f"deployed a new {component} container on {node}" if move.component else f"reconfigured {node}"
        yield _build_fact(move, f"Fairlead {action}")
        if change := history.changes.get(move.cause_id):
            yield change.fact


def _build_fact(event: Event, message: str) -> Fact:
    """Build a statement for an explanation, with the time, node and component of a logged event."""
    return Fact(message, event.at, nodes=(event.node,), component=event.component, event_id=event.id)
