"""Tracks which nodes can write a cluster's Kubernetes objects, and reapplies the objects when that set changes.

Every control plane node applies all objects. One that lags behind writes old versions and may recreate pruned objects.
It corrects this when it catches up, but if it leaves first, its last writes are unknown.

Object digests and removal hashes therefore include a stamp of the set of writers. When a writer leaves, the others
apply everything again, and an operation waits for that as for any other object. A new writer takes over pending prunes,
because it may be the only writer left before they finish.

A writer that lags behind can also delete an object that is desired again. Its last report still shows the object as
applied, so a returning object gets a new digest, which only a report from after the deletion can match.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import is_removed
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec, Removal, RemovalKind
from fairlead_wire.protocol.task import compute_digest

_EMPTY_ASSIGNMENT = Assignment()
_REISSUE_MARK = "/r"


@dataclass(frozen=True)
class ObjectWriters:
    """The state of the set of nodes that apply a cluster's Kubernetes objects.

    `stamp` identifies the set. It is empty for a single writer, whose last write is always the latest. `may_undo` is
    set if one writer may still recreate an object that another has pruned. `handover` has the objects and removals that
    a new writer is assumed to have had. `moved_to_releases` has the paths of former manifests that Helm takes over.
    """

    stamp: str = ""
    may_undo: bool = False
    handover: Assignment = _EMPTY_ASSIGNMENT
    moved_to_releases: frozenset[str] = frozenset()

    def get_handover(self, revision: int) -> Assignment:
        """Return the obsolete objects and deletions that a new control plane node takes over, hashed for `revision`.

        A hash from another node could match a removal that this node has already reported as complete.
        """
        removals = (replace(removal, hash=f"r{revision}") for removal in self.handover.removals)
        return replace(self.handover, removals=tuple(removals))


def compute_writer_stamp(state: ClusterState, claims: Iterable[Claim]) -> str:
    """Return a short digest of the nodes whose agents can apply Kubernetes objects, or "" if there is at most one.

    Former control plane nodes count while they run an API server, because an agent writes only to its local one.
    """
    planned = {claim.node_id: claim.has_etcd_member for claim in claims if claim.role is NodeRole.CONTROL_PLANE}
    former = (id for id in _list_apiserver_nodes(state) if id not in planned)
    writers = sorted((*(id for id, is_writer in planned.items() if is_writer), *former))
    return compute_digest(" ".join(writers).encode())[:12] if len(writers) > 1 else ""


def can_recreate_pruned_objects(state: ClusterState, desired: Mapping[str, Assignment]) -> bool:
    """Return whether a node with an API server may still apply a Kubernetes object that is no longer desired.

    This is always true of such a node if it has no desired objects.
    """
    for node_id in _list_apiserver_nodes(state):
        names = {spec.name for spec in desired.get(node_id, Assignment()).objects}
        if not names or any(spec.name not in names for spec in state.assignments[node_id].objects):
            return True
        if any(removal.kind is RemovalKind.OBJECT for removal in _iter_pending_removals(state, node_id)):
            return True
    return False


def find_handover(state: ClusterState, desired: Mapping[str, Assignment]) -> Assignment:
    """Return the obsolete Kubernetes objects and pending deletions that a new control plane node must take over.

    The result is empty unless a node is about to start writing objects.
    """
    writers = {node_id: item for node_id, item in desired.items() if item.objects}
    has_new_writer = any(not state.assignments.get(node_id, _EMPTY_ASSIGNMENT).objects for node_id in writers)
    if not has_new_writer:
        return _EMPTY_ASSIGNMENT
    desired_names = {spec.object_name for item in writers.values() for spec in item.objects}
    specs, removals = _index_current_writes(state)
    return Assignment(
        objects=tuple(spec for name, spec in specs.items() if name not in desired_names and name not in removals),
        removals=tuple(removal for name, removal in removals.items() if name not in desired_names),
    )


def _index_current_writes(state: ClusterState) -> tuple[dict[str, ObjectSpec], dict[str, Removal]]:
    """Return the objects and the object deletions that any node with an API server is assigned, by object name."""
    specs: dict[str, ObjectSpec] = {}
    removals: dict[str, Removal] = {}
    for node_id in _list_apiserver_nodes(state):
        assignment = state.assignments[node_id]
        specs |= {spec.object_name: spec for spec in assignment.objects}
        removals |= {removal.name: removal for removal in assignment.removals if removal.kind is RemovalKind.OBJECT}
    return specs, removals


def stamp_object(spec: ObjectSpec, stamp: str) -> ObjectSpec:
    """Mix the set of nodes that apply Kubernetes objects into an object's digest, so older statuses do not count."""
    return replace(spec, digest=compute_digest(f"{spec.digest} {stamp}".encode())) if stamp else spec


def stamp_removal(removal: Removal, stamp: str, revision: int) -> Removal:
    """Return an object's deletion request, reissued at `revision` if the nodes that apply objects have changed."""
    if removal.hash.partition("/")[2] == stamp:
        return removal
    return replace(removal, hash=f"r{revision}/{stamp}".removesuffix("/"))


def reissue_returning_objects(desired: Assignment, current: Assignment) -> Assignment:
    """Return a node's desired assignment with a new digest for each object whose deletion the node was sent.

    Such an object keeps its new digest until the object changes.
    """
    deleted_names = {name for removal in current.removals for name in removal.object_names}
    reissued = {spec.name: spec for spec in current.objects if _REISSUE_MARK in spec.digest}
    if not deleted_names and not reissued:
        return desired

    def reissue(spec: ObjectSpec) -> ObjectSpec:
        prefix = f"{spec.digest}{_REISSUE_MARK}"
        if spec.name in deleted_names:
            return replace(spec, digest=f"{prefix}{current.revision + 1}")
        previous = reissued.get(spec.name)
        return previous if previous is not None and previous.digest.startswith(prefix) else spec

    return replace(desired, objects=tuple(map(reissue, desired.objects)))


@cache_per_instance
def _list_apiserver_nodes(state: ClusterState) -> tuple[str, ...]:
    """Return the IDs of the nodes that were assigned an API server and have not reported its removal.

    This scans all nodes, so it is cached per state.
    """
    claims = state.fleet.list_claims(state.cluster.name)
    return tuple(claim.node_id for claim in claims if _has_apiserver(state, claim))


def _has_apiserver(state: ClusterState, claim: Claim) -> bool:
    """Return whether a node is assigned an API server, or has not yet reported its removal."""
    assignment = state.assignments.get(claim.node_id)
    if assignment is None or assignment.cluster != claim.cluster:
        return False
    if assignment.removals and any(
        removal.name == APISERVER for removal in _iter_pending_removals(state, claim.node_id)
    ):
        return True
    return APISERVER in [task.component for task in assignment.tasks]


def _iter_pending_removals(state: ClusterState, node_id: str) -> Iterator[Removal]:
    """Yield the requests to remove components, objects or host changes that a node's agent has not completed."""
    observed = state.get_observations(node_id)
    yield from (removal for removal in state.assignments[node_id].removals if not is_removed(observed, removal))
