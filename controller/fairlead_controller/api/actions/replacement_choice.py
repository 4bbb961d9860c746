"""Chooses the server that replaces a node. No I/O."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api.actions.forget_node import NodeMembership
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_controller.model.node import Fleet, Node, NodeRole
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def choose_successor(membership: NodeMembership, cluster: Cluster, fleet: Fleet, requested: str) -> Node:
    """Return the requested replacement node, or else the planner's choice. Raises `Refused` if none is suitable."""
    if not requested:
        return _choose_by_placement(membership, cluster, fleet)
    node = _find_requested_node(membership.node, fleet, requested)
    _check_suitable(node, membership.role, cluster, fleet)
    return node


def _find_requested_node(old: Node, fleet: Fleet, requested: str) -> Node:
    """Return the node with a resource name such as `nodes/web-2`. Raises `Refused` if no other node has that name."""
    for node in fleet.nodes:
        if node.id != old.id and f"nodes/{node.name}" == requested:
            return node
    raise _build_refusal(f"{requested.removeprefix('nodes/')} is not in this fleet, or is the node being replaced.")


def _check_suitable(node: Node, role: NodeRole, cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` unless the node can have the role in the cluster."""
    if node.id not in fleet.reachable:
        raise _build_refusal(f"{node.name} is not connected.")
    if node.lost:
        raise _build_refusal(f"The old control plane on {node.name} is still being removed.")
    if role is NodeRole.CONTROL_PLANE and node.get_label(AUTOSCALED_LABEL):
        raise _build_refusal(f"{node.name} belongs to an autoscaler, which can delete it at any time.")
    claim = next((claim for claim in fleet.claims if claim.node_id == node.id), None)
    # A worker can replace a worker, because a new server that matches the spec joins automatically.
    if claim is not None and (claim.cluster != cluster.name or claim.role is NodeRole.CONTROL_PLANE):
        raise _build_refusal(f"{node.name} is already a {claim.role.value} node of cluster {claim.cluster}.")
    if role is NodeRole.WORKER:
        selected_ids = {placed.node_id for placed in place_nodes(cluster, fleet).claims}
        if node.id not in selected_ids:
            raise _build_refusal(f"The spec of cluster {cluster.name} does not select {node.name} as a worker.")


def _choose_by_placement(membership: NodeMembership, cluster: Cluster, fleet: Fleet) -> Node:
    """Return the node that the planner would add to the role if the old node were gone. Raises `Refused`."""
    old = membership.node
    placement = place_nodes(_select_by_count(cluster), _omit_node(fleet, old.id))
    placed_ids = [
        claim.node_id
        for claim in placement.claims
        if claim.role is membership.role and claim.node_id not in membership.peer_ids
    ]
    roles = {claim.node_id: claim.role for claim in fleet.claims}
    changing_role = [node_id for node_id in placed_ids if node_id in roles and roles[node_id] is not membership.role]
    free = [node_id for node_id in placed_ids if node_id not in roles]
    candidate_ids = changing_role + free
    if placement.problems or not candidate_ids:
        raise _build_refusal(f"No free node is available to replace {old.name}.")
    return fleet.get_node(candidate_ids[0])


def _omit_node(fleet: Fleet, node_id: str) -> Fleet:
    """Return the fleet without a node and its claim."""
    return replace(
        fleet,
        nodes=tuple(node for node in fleet.nodes if node.id != node_id),
        claims=tuple(claim for claim in fleet.claims if claim.node_id != node_id),
    )


def _select_by_count(cluster: Cluster) -> Cluster:
    """Return a cluster whose spec has the number of its control plane nodes instead of their names."""
    config = cluster.spec.spec
    if not config.control_plane.nodes:
        return cluster
    control_plane = config.control_plane.model_copy(update={"nodes": (), "count": len(config.control_plane.nodes)})
    config = config.model_copy(update={"control_plane": control_plane})
    return replace(cluster, spec=cluster.spec.model_copy(update={"spec": config}))


def _build_refusal(message: str) -> Refused:
    return Refused(
        message,
        "Add a server with `fairlead node add HOST`, or choose a replacement with `--with NODE`. Run `fairlead "
        "node ls` to list nodes.",
        reason=Reason.NODES_LACKING,
    )
