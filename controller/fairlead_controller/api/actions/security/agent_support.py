"""Checks that the agents of a cluster's control plane nodes support its security settings."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Fleet, NodeRole
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_wire.protocol.facts import Capability


def supports_secure_defaults(cluster: Cluster, fleet: Fleet) -> bool:
    """Return whether all control plane nodes of a cluster have agents that can apply the secure defaults."""
    claims = place_nodes(cluster, fleet).claims
    members = (fleet.get_node(claim.node_id) for claim in claims if claim.role is NodeRole.CONTROL_PLANE)
    return all(Capability.SECURE_DEFAULTS in node.facts.capabilities for node in members)
