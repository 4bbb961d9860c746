"""Who can write a cluster's objects, and what has to be done again when that changes. Pure.

Each control plane writes all objects, and one that is behind writes old ones, pruned ones too. If it stays, it puts
that right when it catches up. If it goes it never does, and nobody knows what it wrote last. So the digests of objects
and the hashes of their removals depend on who the writers are: once one can write no more, the others have all of it to
do again, and an operation waits for that as for any other object.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache

from fairlead_controller.model.node import Claim, NodeRole
from fairlead_controller.model.snapshot import Snapshot
from fairlead_controller.plan.catalogue import APISERVER
from fairlead_controller.plan.seen import is_removed
from fairlead_wire.assignment import Assignment, ObjectSpec, Removal, RemovalKind
from fairlead_wire.task import digest


@dataclass(frozen=True)
class Writers:
    """`stamp`: tells these writers from any others; empty for one alone, whose last word is the newest. `may_undo`:
    whether one of them may still bring back what another has pruned."""

    stamp: str = ""
    may_undo: bool = False


def find_stamp(snapshot: Snapshot, claims: Iterable[Claim]) -> str:
    """Of those who are to keep objects by these claims, and of former control planes that still have their
    apiserver: an agent writes to no other."""
    planned = {claim.node_id: claim.has_member for claim in claims if claim.role is NodeRole.CONTROL_PLANE}
    former = (id for id in _find_apiservers(snapshot) if id not in planned)
    writers = sorted((*(id for id, keeps in planned.items() if keeps), *former))
    return digest(" ".join(writers).encode())[:12] if len(writers) > 1 else ""


def may_undo(snapshot: Snapshot, wanted: Mapping[str, Assignment]) -> bool:
    """Whether a node with an apiserver is not known to have let go of all objects that are no longer wanted. Of one
    that is to keep none, that is never known."""
    for node_id in _find_apiservers(snapshot):
        names = {spec.name for spec in wanted.get(node_id, Assignment()).objects}
        if not names or any(spec.name not in names for spec in snapshot.held[node_id].objects):
            return True
        if any(removal.kind is RemovalKind.OBJECT for removal in _find_unfinished(snapshot, node_id)):
            return True
    return False


@lru_cache(maxsize=32768)
def stamp_object(spec: ObjectSpec, stamp: str) -> ObjectSpec:
    """The same object, of which nothing counts that was seen among other writers."""
    return replace(spec, digest=digest(f"{spec.digest} {stamp}".encode())) if stamp else spec


def stamp_removal(removal: Removal, stamp: str, revision: int) -> Removal:
    """The removal of an object as it is, if it was asked for among these writers; else asked for anew at `revision`."""
    if removal.hash.partition("/")[2] == stamp:
        return removal
    return replace(removal, hash=f"r{revision}/{stamp}".removesuffix("/"))


@lru_cache(maxsize=1)
def _find_apiservers(snapshot: Snapshot) -> tuple[str, ...]:
    """Nodes that were given one, and have not told that it is gone. All are looked at, so only once a snapshot."""
    claims = snapshot.fleet.claims_of(snapshot.cluster.name)
    return tuple(claim.node_id for claim in claims if _has_apiserver(snapshot, claim))


def _has_apiserver(snapshot: Snapshot, claim: Claim) -> bool:
    held = snapshot.held.get(claim.node_id)
    if held is None or held.cluster != claim.cluster:
        return False
    if held.removals and any(each.name == APISERVER for each in _find_unfinished(snapshot, claim.node_id)):
        return True
    return APISERVER in [task.component for task in held.tasks]


def _find_unfinished(snapshot: Snapshot, node_id: str) -> Iterator[Removal]:
    observed = snapshot.observed_on(node_id)
    yield from (removal for removal in snapshot.held[node_id].removals if not is_removed(observed, removal))
