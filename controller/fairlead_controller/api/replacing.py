"""Replacing a node by another server: what the loss of a control plane needs, in one wish."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api import changing
from fairlead_controller.api.acceptance import Acceptance
from fairlead_controller.api.forgetting import (
    Forgetting,
    Standing,
    check_dispensable,
    find_standing,
    remove_node,
)
from fairlead_controller.api.parts import Parts
from fairlead_controller.model.node import DRAIN_SECONDS, Claim, Fleet, Node, NodeRole
from fairlead_controller.model.operation import Operation
from fairlead_controller.model.snapshot import Cluster
from fairlead_controller.plan import addresses
from fairlead_controller.plan.placement import place
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Succession:
    """Who goes, who comes, and whether the one who goes can be seen. `operation`: what carries it out."""

    standing: Standing
    successor: Node
    is_here: bool
    operation: Operation | None = None


class Replacing:
    def __init__(self, parts: Parts, forgetting: Forgetting) -> None:
        self._parts, self._forgetting = parts, forgetting

    async def look(self, name: str, request: nodes_pb2.ReplaceNodeRequest) -> Succession:
        """What would happen. Raises Missing, and Refused if it can't."""
        connected = self._parts.sessions.connected()
        return await self._parts.store.read(lambda all: self._found(all, name, request, connected))

    async def replace(self, name: str, request: nodes_pb2.ReplaceNodeRequest) -> Succession:
        """Gives the node's place to its successor. Raises what `look` raises."""
        connected, acceptance = self._parts.sessions.connected(), Acceptance(self._parts.clock)

        def work(repositories: Repositories) -> Succession:
            found = self._found(repositories, name, request, connected)
            old, cluster = found.standing.node, found.standing.cluster
            assert cluster is not None
            said = f"{found.successor.name} is to take the place of {name} (node {old.id}) in cluster {cluster.name}."
            event = changing.record(
                repositories, self._parts.clock.now(), "replacement-accepted", said, cluster.name, name
            )
            repositories.claims.add(_claim(repositories, found, cluster))
            if found.is_here:
                repositories.nodes.put(replace(old, leaves=True, drain_seconds=DRAIN_SECONDS))
            else:
                remove_node(repositories, old.id)
            return replace(found, operation=acceptance.carry_on(repositories, cluster, event))

        return await changing.change(self._parts, work, self._tell)

    def _found(
        self, repositories: Repositories, name: str, request: nodes_pb2.ReplaceNodeRequest, connected: frozenset[str]
    ) -> Succession:
        standing = find_standing(repositories, name, request.id)
        cluster, is_here = standing.cluster, standing.node.id in connected
        if cluster is None or not standing.is_wanted:
            raise Refused(
                f"{name} is in no cluster that is to stay, so nobody has to take its place.",
                f"To take it out of the fleet, run `fairlead node {'remove' if is_here else 'forget'} {name}`.",
                reason=Reason.NODE_FREE,
            )
        if not is_here:
            self._forgetting.check_away(name, standing.node.id)
            check_dispensable(standing, connected)
        if name in cluster.spec.spec.control_plane.nodes:
            raise Refused(
                f"The spec of cluster {cluster.name} names {name} among its control planes.",
                "Write the new server's name in its place in spec.controlPlane.nodes, and run `fairlead apply`: "
                f"{name} goes by itself.",
                reason=Reason.NODE_NEEDED,
            )
        fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), connected)
        return Succession(standing, _successor(standing, cluster, fleet, request.successor), is_here)

    async def _tell(self, found: Succession) -> None:
        if not found.is_here:
            self._parts.sessions.forget(found.standing.node.id)
        if found.operation is not None:
            self._parts.reconciler.wake(found.operation.cluster, found.operation.cause_id)


def _successor(standing: Standing, cluster: Cluster, fleet: Fleet, wanted: str) -> Node:
    """The server of this name, or else the one that the planner would take. Raises Refused if there is none."""
    old = standing.node
    claims = {claim.node_id: claim for claim in fleet.claims}
    others = tuple(node for node in fleet.nodes if node.id != old.id)
    if wanted:
        named = next((node for node in others if f"nodes/{node.name}" == wanted), None)
        if named is None or named.id not in fleet.reachable:
            why = "is not connected" if named else "is no other node of this fleet"
            raise _no_successor(f"{wanted.removeprefix('nodes/')} {why}.")
        claim = claims.get(named.id)
        if claim is not None and (claim.cluster != cluster.name or claim.role is standing.role):
            raise _no_successor(f"{named.name} is a {claim.role.value} of cluster {claim.cluster} already.")
        return named
    left = replace(fleet, nodes=others, claims=tuple(claim for claim in fleet.claims if claim.node_id != old.id))
    placement = place(cluster, left)
    new = [
        claim for claim in placement.claims if claim.role is standing.role and claim.node_id not in standing.companions
    ]
    chosen = [claim.node_id for claim in new if claims.get(claim.node_id, claim).role is not standing.role]
    chosen += [claim.node_id for claim in new if claim.node_id not in claims]
    if placement.problems or not chosen:
        raise _no_successor(f"No server is free to take the place of {old.name}.")
    return fleet.node(chosen[0])


def _no_successor(said: str) -> Refused:
    return Refused(
        said,
        "Enrol another server with the line that `fairlead token create` prints, or name one of `fairlead node ls`.",
        reason=Reason.NODES_LACKING,
    )


def _claim(repositories: Repositories, found: Succession, cluster: Cluster) -> Claim:
    """The successor's: a worker that becomes a control plane keeps the range of its pods."""
    claims = repositories.claims.all()
    before = next((claim for claim in claims if claim.node_id == found.successor.id), None)
    if before is not None:
        return replace(before, role=found.standing.role)
    taken = [claim.range_index for claim in claims if claim.cluster == cluster.name]
    return Claim(found.successor.id, cluster.name, found.standing.role, addresses.lowest_free(taken, 1)[0])


def consequences(found: Succession) -> Iterator[str]:
    """What follows, one sentence each."""
    old, new, cluster = found.standing.node.name, found.successor.name, found.standing.cluster
    where = f" of cluster {cluster.name}" if cluster else ""
    yield f"{new} becomes a {found.standing.role.value}{where} in place of {old}."
    if found.standing.role is NodeRole.CONTROL_PLANE:
        order = "once that has its vote" if found.is_here else "before that comes"
        yield f"The members of etcd let {old} go {order}; its copy of the data is not needed."
    if found.is_here:
        yield f"The pods of {old} begin elsewhere; Fairlead goes off its server, and the fleet forgets it."
    else:
        yield f"The fleet forgets {old}. Keep its server off, or set it up anew: as it is, it would run its pods again."
