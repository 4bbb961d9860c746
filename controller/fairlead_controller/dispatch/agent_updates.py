"""Writes batches of agent observations and events to the database, one transaction per batch."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from fairlead_controller.fleet_state.events import make_observation_event
from fairlead_controller.model.event import Event
from fairlead_controller.store.port import Repositories
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class ObservationChange:
    """A change in the state that an agent reports for one item on its node, with the ID of the event that caused it."""

    node_id: str
    previous: Observation | None
    current: Observation
    cause_id: int = 0

    def to_event(self, node: str, cluster: str) -> Event | None:
        """Return the event log entry for this change in reported state, or None if it is not worth logging."""
        return make_observation_event(node, cluster, self.previous, self.current, self.cause_id)


@dataclass(frozen=True)
class AgentEvent:
    """An event that an agent reported for the event log."""

    node_id: str
    kind: str
    component: str
    message: str
    cause_id: int = 0

    def to_event(self, node: str, cluster: str) -> Event | None:
        """Return the event log entry for this report."""
        return Event(self.kind, self.message, cluster, node, self.component, self.cause_id)


def write_updates(
    repositories: Repositories, batch: Sequence[ObservationChange | AgentEvent], at: float
) -> frozenset[str]:
    """Store a batch of observations and events in order, and return the names of the affected clusters.

    Only the newest observation of each subject is stored.
    """
    node_ids = {update.node_id for update in batch}
    nodes = [node for node_id in node_ids if (node := repositories.nodes.get(node_id)) is not None]
    names = {node.id: node.name for node in nodes}
    clusters = {
        node_id: claim.cluster for node_id in node_ids if (claim := repositories.claims.get(node_id)) is not None
    }
    clusters |= {node.id: repositories.assignments.get(node.id).cluster for node in nodes if node.lost}
    repositories.events.append_many(_list_events(repositories, batch, names, clusters), at)
    observations = _group_observations_by_node(batch)
    repositories.observations.put_many({node_id: observations[node_id] for node_id in observations if node_id in names})
    return frozenset(clusters.values())


def _list_events(
    repositories: Repositories,
    batch: Sequence[ObservationChange | AgentEvent],
    names: Mapping[str, str],
    clusters: Mapping[str, str],
) -> list[Event]:
    """Return the events to log for a batch. `names` and `clusters` are by node ID. A deleted node has no name."""
    get_plain_objects = cache(lambda node_id: _find_plain_objects(repositories.assignments.get(node_id)))
    events = []
    for update in batch:
        is_routine_apply = (
            isinstance(update, ObservationChange)
            and _is_applied_without_failure(update)
            and update.current.name in get_plain_objects(update.node_id)
        )
        if is_routine_apply or update.node_id not in names:
            continue
        event = update.to_event(names[update.node_id], clusters.get(update.node_id, ""))
        if event is not None:
            events.append(event)
    return events


def write_unreachable_nodes(
    repositories: Repositories, last_seen: Mapping[str, float], at: float
) -> dict[str, frozenset[str]]:
    """Store each node's last-seen time and a `node-unreachable` event, and return the affected clusters by node ID.

    Nodes that were forgotten in the meantime are skipped.
    """
    nodes = [node for node_id in last_seen if (node := repositories.nodes.get(node_id)) is not None]
    clusters = {node.id: claim.cluster for node in nodes if (claim := repositories.claims.get(node.id)) is not None}
    repositories.nodes.set_last_seen({node.id: last_seen[node.id] for node in nodes})
    message = "Node {} is unreachable (missed 3 heartbeats). Its containers are left unchanged."
    repositories.events.append_many(
        (Event("node-unreachable", message.format(node.name), clusters.get(node.id, ""), node.name) for node in nodes),
        at,
    )
    return {node_id: frozenset({cluster}) for node_id, cluster in clusters.items()}


def _find_plain_objects(assignment: Assignment) -> set[str]:
    """Return the names of the add-on and manifest objects that run no workload.

    Their successful apply is not logged, because there are hundreds and they would flood the event log.
    """
    return {
        spec.name
        for spec in assignment.objects
        if not isinstance(spec.target, HelmTarget)
        and get_object_policy(spec).owner
        and not get_object_policy(spec).is_awaited
    }


def _is_applied_without_failure(change: ObservationChange) -> bool:
    """Return whether a Kubernetes object became healthy without having been unhealthy or failed just before."""
    was_unhealthy = change.previous is not None and change.previous.state in (TaskState.UNHEALTHY, TaskState.FAILED)
    return change.current.subject is Subject.OBJECT and change.current.state is TaskState.HEALTHY and not was_unhealthy


def _group_observations_by_node(batch: Sequence[ObservationChange | AgentEvent]) -> dict[str, list[Observation]]:
    observations: dict[str, list[Observation]] = {}
    for update in batch:
        if isinstance(update, ObservationChange):
            observations.setdefault(update.node_id, []).append(update.current)
    return observations
