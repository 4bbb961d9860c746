"""Decides what happens when a node stays unreachable during a removal or replacement.

A node that is being removed from the fleet is forgotten, as with `fairlead node forget`. Nothing on its server is
deleted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState
from fairlead_controller.model.node import Claim, Node, NodeRecovery
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.placement.etcd_bootstrap import format_peer_url
from fairlead_controller.plan.placement.etcd_members import is_member_needed, plan_membership
from fairlead_controller.plan.rolling_tables import get_phase
from fairlead_wire.protocol.slowness import extend_timeout

GRACE_SECONDS = 60.0
"""How long a node has to be unreachable to count as failed. Agents reconnect within this time after a restart."""


@dataclass(frozen=True)
class Outage:
    """An unreachable node that affects the removal or replacement of a node.

    `has_quorum` is set if the cluster works without the node, or is being deleted.
    """

    node: Node
    claim: Claim
    has_quorum: bool

    @property
    def key(self) -> str:
        """The key under which the grace period of this unreachable node is timed.

        It changes with `has_quorum`, which restarts the period. After the controller itself was disconnected, the node
        may reconnect later than the control plane.
        """
        return f"{self.node.id}/{self.has_quorum}"


def get_grace_seconds(state: ClusterState, outage: Outage) -> float:
    """Return how long a node has to be unreachable to count as failed."""
    return extend_timeout(GRACE_SECONDS) if outage.node.id in state.fleet.slow else GRACE_SECONDS


def find_outages(state: ClusterState, operations: Sequence[Operation]) -> tuple[Outage, ...]:
    """Return the unreachable nodes that are leaving their cluster, or that a running node replacement depends on."""
    if state.cluster.phased is not None and state.cluster.phased.is_running:
        return ()
    fleet = state.fleet
    successors = {operation.successor for operation in operations if operation.successor}
    claims = [
        claim
        for claim in fleet.list_claims(state.cluster.name)
        if claim.node_id not in fleet.reachable and claim.node_id not in fleet.observed_only
    ]
    if not claims:
        return ()
    has_quorum = state.cluster.phase is ClusterPhase.DELETING or bool(quorum.get_healthy_member_ids(state))
    if not has_quorum and quorum.get_reported_healthy_ids(state):
        return ()  # the health of the members is unknown until they report
    return tuple(
        Outage(node, claim, has_quorum)
        for claim in claims
        if (node := fleet.get_node(claim.node_id)).leaves
        or node.name in successors
        or (successors and claim.has_etcd_member)
    )


def find_nodes_to_forget(state: ClusterState, expired: Iterable[Outage]) -> Iterator[Node]:
    """Yield the failed nodes that are being removed and that the cluster can continue without."""
    is_deleting = state.cluster.phase is ClusterPhase.DELETING
    # These phases hold back the removal of the member, and would in turn wait for its node.
    holds_members = state.cluster.rolling is not None and not get_phase(state.cluster.rolling).configures
    for outage in expired:
        if outage.node.name in state.cluster.volume_nodes and not is_deleting:
            continue  # It may have the only current data of a volume, so only a user may give it up.
        is_member = outage.claim.has_etcd_member and not is_deleting and is_member_needed(state, outage.node)
        # After a restore, `leaves` may come from a removal that was canceled after the backup.
        is_leaving = outage.node.leaves and outage.node.recovery is NodeRecovery.NONE
        if is_leaving and outage.has_quorum and (holds_members or not is_member):
            yield outage.node


def describe_blocker(state: ClusterState, operation: Operation, expired: Iterable[Outage]) -> str:
    """Return why an unreachable node keeps a node removal or replacement from finishing without the user, or ""."""
    for outage in expired:
        name = outage.node.name
        if not outage.has_quorum and (name in (operation.node, operation.successor) or outage.claim.has_etcd_member):
            return (
                f"{name} is unreachable, and no etcd member of cluster {operation.cluster} is known to be healthy. "
                f"Start the failed control plane nodes, or run `fairlead cluster recover {operation.cluster}` (see "
                "docs/reference/disaster-recovery.md)"
            )
        if name == operation.successor:
            return (
                f"The replacement node {name} is unreachable. Start its server, or run `fairlead node replace {name}`"
            )
        if operation.successor and not outage.node.leaves and _blocks_etcd_join(state, outage.node):
            return (
                f"etcd has not added the new member, because the member on {name} is down. Start that server, or run "
                f"`fairlead node replace {name}`. Fairlead then continues to replace {operation.node} automatically"
            )
    return ""


def _blocks_etcd_join(state: ClusterState, node: Node) -> bool:
    """Return whether this node's etcd member may be blocking a new member from joining.

    etcd can reject a new member, even a learner, while a voting member is disconnected.
    """
    membership_plan = plan_membership(state)
    peers = {member.peer for member in membership_plan.members}
    return (
        bool(membership_plan.change.join)
        and membership_plan.change.join not in peers
        and format_peer_url(node.address) in peers
    )
