"""Resolves the nodes that a reboot request names."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead.api.v1 import reboots_pb2
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.drain_node import require_node
from fairlead_controller.api.resource_names import CLUSTERS, NODES, parse_resource_name
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import compute_digest, to_canonical_json


@dataclass(frozen=True)
class Selection:
    """The nodes to reboot and those that need no reboot, by name. `cluster` is None for free nodes."""

    cluster: Cluster | None
    nodes: tuple[Node, ...]
    skipped: tuple[Node, ...]

    @property
    def node_ids(self) -> tuple[str, ...]:
        """The IDs of the nodes to reboot."""
        return tuple(node.id for node in self.nodes)

    @property
    def token(self) -> str:
        """A hash that changes if other nodes are selected, or if one of them reboots or changes its cluster."""
        boots = [(node.id, node.facts.boot_id) for node in self.nodes]
        return compute_digest(to_canonical_json([self.cluster.name if self.cluster else "", boots]).encode())


def select_nodes(repositories: Repositories, request: reboots_pb2.RebootNodesRequest) -> Selection:
    """Return the nodes that a request selects. Raises `Invalid`, `Missing` or `Refused`."""
    if bool(request.names) == bool(request.cluster):
        raise Invalid("Specify either nodes or a cluster to reboot.", "Run `fairlead node ls` to list the nodes.")
    if request.cluster:
        name, nodes = _find_cluster_nodes(repositories, request)
    else:
        name, nodes = _find_named_nodes(repositories, request)
    nodes.sort(key=lambda node: node.name)
    skipped_ids = {node.id for node in nodes if request.if_required and _is_up_to_date(node)}
    return Selection(
        require_active_cluster(repositories, name) if name else None,
        tuple(node for node in nodes if node.id not in skipped_ids),
        tuple(node for node in nodes if node.id in skipped_ids),
    )


def _find_cluster_nodes(repositories: Repositories, request: reboots_pb2.RebootNodesRequest) -> tuple[str, list[Node]]:
    """Return the name of the requested cluster, and its nodes that are neither revoked nor leaving."""
    name = parse_resource_name(CLUSTERS, request.cluster, "cluster")
    claimed = {claim.node_id for claim in repositories.claims.all() if claim.cluster == name}
    return name, [node for node in repositories.nodes.all() if node.id in claimed and not (node.revoked or node.leaves)]


def _find_named_nodes(repositories: Repositories, request: reboots_pb2.RebootNodesRequest) -> tuple[str, list[Node]]:
    """Return the common cluster of the named nodes, which is empty for free nodes, and the nodes."""
    names = dict.fromkeys(parse_resource_name(NODES, name, "names") for name in request.names)
    pairs = [require_node(repositories, name) for name in names]
    clusters = {claim.cluster if claim else "" for _, claim in pairs}
    if len(clusters) > 1:
        raise Invalid(
            "The nodes to reboot are not all in the same cluster.",
            "Run the command once for each cluster, and once for the free nodes.",
        )
    return clusters.pop(), [node for node, _ in pairs]


def _is_up_to_date(node: Node) -> bool:
    """Return whether a node is known to need no reboot. An old agent does not report that."""
    return Capability.REBOOT in node.facts.capabilities and not node.facts.reboot_required
