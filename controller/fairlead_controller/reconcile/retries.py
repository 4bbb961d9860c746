"""Retries failed work and discards the observations of subjects that will be run again."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.model.invalidation import Identity, drop_void_observations
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.rollout.schedule import StateChanges
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.task import TaskState


def retry_failed_subjects(
    repositories: Repositories, state: ClusterState, operation: Operation | None, assigned: frozenset[str]
) -> dict[str, frozenset[Identity]]:
    """Make agents retry their failed items once at the start of an operation, and return those items by node ID.

    Agents retry failed work when they receive a new revision. Without this, users could not get past a failure that the
    spec did not cause.
    """
    if operation is None or operation.kind.has_phases:
        return {}
    members = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name)} & state.fleet.reachable
    failures = {
        node_id: failed
        for node_id in sorted(members)
        if (failed := _list_failed_subjects(state.get_observations(node_id)))
    }
    if not failures or repositories.moves.list_for_operation(operation.id):
        return {}
    for node_id in failures:
        if node_id not in assigned:
            newest = repositories.assignments.get(node_id)
            repositories.assignments.put(node_id, replace(newest, revision=newest.revision + 1))
    return failures


def _list_failed_subjects(observed: NodeObservations) -> frozenset[Identity]:
    return frozenset(item.identity for item in observed.values() if item.state is TaskState.FAILED)


def make_retry_moves(state: ClusterState, failures: Iterable[str]) -> tuple[Move, ...]:
    """Return one planned CONFIGURE change for each node whose agent is to retry its failed work."""
    names = {node.id: node.name for node in state.fleet.nodes}
    return tuple(
        Move(MoveAction.CONFIGURE, node_id, names[node_id], details=("retry failed steps",)) for node_id in failures
    )


def find_dropped_removals(repositories: Repositories, changes: StateChanges) -> dict[str, frozenset[Identity]]:
    """Return the cleanup requests that the nodes' new assignments no longer contain, by node ID.

    Their observations must be discarded, so that the same removal runs again if it is requested again. The
    result includes the deleted Kubernetes objects, whose empty observations would otherwise accumulate.
    """
    dropped: dict[str, frozenset[Identity]] = {}
    for node_id, assignment in changes.assignments.items():
        new_names = {removal.name for removal in assignment.removals}
        removals = [item for item in repositories.assignments.get(node_id).removals if item.name not in new_names]
        if removals:
            objects = ((Subject.OBJECT, name) for item in removals for name in item.object_names)
            dropped[node_id] = frozenset((Subject.REMOVAL, item.name) for item in removals).union(objects)
    return dropped


def discard_observations(
    repositories: Repositories, *subject_maps: Mapping[str, frozenset[Identity]]
) -> dict[str, frozenset[Identity]]:
    """Delete the outdated status reports of items that nodes will run again, and return those items by node ID."""
    forgotten: dict[str, frozenset[Identity]] = {}
    for node_id, identities in (pair for subjects in subject_maps for pair in subjects.items()):
        forgotten[node_id] = forgotten.get(node_id, frozenset()) | identities
        stored = {item.identity: item for item in repositories.observations.list_for_node(node_id)}
        remaining = list(drop_void_observations(stored, identities).values())
        repositories.observations.clear(node_id)
        repositories.observations.put(node_id, remaining)
    return forgotten
