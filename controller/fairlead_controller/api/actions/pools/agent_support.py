"""Refuses node pools while a control plane node has an agent that cannot maintain them."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Fleet, NodeRole
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason


def check_pool_support(cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` if the spec has pools and a control plane agent would never remove their labels and taints.

    The agents of workers need no new feature.
    """
    claims = place_nodes(cluster, fleet).claims if cluster.spec.spec.pools else ()
    members = (fleet.get_node(claim.node_id) for claim in claims if claim.role is NodeRole.CONTROL_PLANE)
    if outdated := [node.name for node in members if Capability.NODE_POOLS not in node.facts.capabilities]:
        raise Refused(
            f"The agent on {join_names(outdated)} is too old to support spec.pools. Nothing was changed.",
            "Upgrade the agents of the control plane nodes first. See docs/guides/upgrades.md.",
            reason=Reason.AGENT_TOO_OLD,
        )
