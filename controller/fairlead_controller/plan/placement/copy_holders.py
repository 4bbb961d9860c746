"""Chooses the holders: the nodes that store copies of what otherwise exists only on the controller's server."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_wire.protocol.facts import Capability


def rank_holders(nodes: Iterable[Node], claims: Iterable[Claim]) -> list[Node]:
    """Return the nodes that can store copies, best first.

    Control plane nodes come first, because a takeover puts the controller's keys on a holder. Older nodes come next,
    so that a joining node moves no copy. Autoscaled nodes come last, because they can vanish together.
    """
    control_planes = {claim.node_id for claim in claims if claim.role is NodeRole.CONTROL_PLANE}
    return sorted(
        (node for node in nodes if not node.revoked and Capability.COPIES in node.facts.capabilities),
        key=lambda node: (
            node.leaves,
            bool(node.get_label(AUTOSCALED_LABEL)),
            node.id not in control_planes,
            node.enrolled_at,
            node.name,
        ),
    )
