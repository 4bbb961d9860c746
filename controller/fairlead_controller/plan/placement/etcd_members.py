"""Chooses the next etcd membership change from the desired members and those that etcd reports.

Invariant: after each change, more than half of the voting members are healthy. A failed member is removed before its
replacement joins, because another vote would only raise the quorum. A healthy member is removed last. A member that
lost its data is removed like a failed one and rejoins with an empty data directory.

Only one change is requested at a time. A node passes through these states:

1. Joining: the node has a control plane claim without bootstrap settings (`Claim.birth`), so it runs no etcd. The
   agents of the existing members add its peer URL as a learner.
2. Learner: once etcd lists the learner, the claim gets bootstrap settings, and the node starts etcd. The request to
   join remains until the agents have promoted the learner.
3. Voter: the member counts toward quorum.
4. Leaving: the spec no longer selects the node for the control plane. The node keeps its old claim, and therefore its
   etcd container and data, until etcd no longer lists its member.

No step is stored. Each round derives the state from the claims and the latest member list, so a restarted controller
continues the change. That list can be outdated, and every control plane agent receives the same request. A request
therefore names its result, not an action, and repeating it has no effect. Without any list, no new change is requested,
and leaving nodes keep their claims.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass, replace

from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState
from fairlead_controller.model.node import NO_ETCD_MEMBER, Claim, Node, NodeRole
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import get_task_status
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.placement.etcd_bootstrap import build_bootstrap, format_peer_url
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_wire.protocol.assignment import Assignment, Subject
from fairlead_wire.protocol.etcd_members import (
    NO_CHANGE,
    Member,
    MembershipChange,
    decode_change,
    decode_members,
)
from fairlead_wire.protocol.object_targets import EtcdMembership

_DATA_LOSS_MESSAGES = ("has already been bootstrapped", "is out of range [lastIndex(0)]")
"""Errors that etcd logs when a member has lost the data that its peers expect it to have."""


MIN_VOTERS_TO_RESTART = quorum.MIN_HA_MEMBERS
"""With this many voters, a member that was bootstrapped alone can be restarted with the full peer list.

Without that list it would start a separate, empty cluster if it lost its data.
"""


@dataclass(frozen=True)
class MembershipPlan:
    """The desired etcd members of a cluster and the next membership change.

    `claims` are the placement's claims, with bootstrap settings for each node that should run a member now. `change` is
    the request to the control plane nodes. `waits_for` is a message that explains why no change is possible, or
    empty. `members` is the latest list that etcd reported, if any.
    """

    claims: tuple[Claim, ...]
    change: MembershipChange = NO_CHANGE
    waits_for: str = ""
    members: tuple[Member, ...] = ()


@cache_per_instance
def plan_membership(state: ClusterState) -> MembershipPlan:
    """Decide which nodes run an etcd member, and which membership change comes next.

    A control plane node that is removed or demoted keeps its role until its member has been removed from etcd.
    """
    placed = place_nodes(state.cluster, state.fleet).claims
    if state.cluster.phase is ClusterPhase.DELETING:
        return MembershipPlan(placed)
    if state.cluster.phased is not None and state.cluster.phased.is_running:
        return MembershipPlan(_list_unchanged_claims(state, placed))

    members, requested_change = _read_reported_members(state)
    desired = {claim.node_id for claim in placed if claim.role is NodeRole.CONTROL_PLANE}
    leaving = _find_leaving_claims(state, desired, members)
    claims = [claim for claim in placed if claim.node_id not in leaving]
    if not members:
        waits_for = _explain_missing_member_list(state, desired)
        return MembershipPlan((*claims, *leaving.values()), requested_change, waits_for)

    nodes = state.fleet.nodes_by_id
    claims = [
        _update_bootstrap(state, claim, nodes[claim.node_id], members) if claim.node_id in desired else claim
        for claim in claims
    ]
    control_plane = [claim for claim in claims if claim.node_id in desired]
    change, waits_for = _choose_change_for_claims(state, control_plane, members)
    return MembershipPlan((*claims, *leaving.values()), change, waits_for, members)


def _find_leaving_claims(state: ClusterState, desired: Set[str], members: Sequence[Member]) -> dict[str, Claim]:
    """Return the stored claims, by node ID, of the nodes that leave the control plane and may still be etcd members."""
    nodes = state.fleet.nodes_by_id
    former = {
        claim.node_id: claim
        for claim in state.fleet.list_claims(state.cluster.name)
        if claim.has_etcd_member and claim.node_id not in desired and claim.node_id in nodes
    }
    if not members:
        return former
    member_peers = {member.peer for member in members}
    return {id: claim for id, claim in former.items() if format_peer_url(nodes[id].address) in member_peers}


def _choose_change_for_claims(
    state: ClusterState, control_plane: Sequence[Claim], members: Sequence[Member]
) -> tuple[MembershipChange, str]:
    """Return the result of `choose_next_change` for the desired control plane nodes."""
    nodes = state.fleet.nodes_by_id
    claims_by_peer = {format_peer_url(nodes[claim.node_id].address): claim for claim in control_plane}
    staying = {peer for peer, claim in claims_by_peer.items() if claim.has_etcd_member}
    joining = set(claims_by_peer) - staying
    healthy_peers = {format_peer_url(nodes[id].address) for id in quorum.get_healthy_member_ids(state) if id in nodes}
    return choose_next_change(members, staying, joining, healthy_peers)


def _list_unchanged_claims(state: ClusterState, placed: Sequence[Claim]) -> tuple[Claim, ...]:
    """Return the stored claims of the etcd members and of the nodes that stay, control plane nodes first.

    Only a multi-phase operation changes roles and members while it is running.
    """
    staying = {claim.node_id for claim in placed}
    stored = state.fleet.list_claims(state.cluster.name)
    claims = (claim for claim in stored if claim.has_etcd_member or claim.node_id in staying)
    return tuple(sorted(claims, key=lambda claim: claim.role is NodeRole.WORKER))


def _explain_missing_member_list(state: ClusterState, desired: Set[str]) -> str:
    """Return why a needed membership change is blocked while etcd has not reported its members, or an empty string."""
    current = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name) if claim.has_etcd_member}
    if not current or current == desired:
        return ""
    if not any(node.facts.keeps_members for node in state.fleet.nodes if node.id in current):
        return (
            "waiting for an agent upgrade: the agents on the control plane nodes are too old to change etcd "
            "members (see docs/reference/upgrade-fairlead.md)"
        )
    return "waiting for etcd to report its members"


def choose_next_change(
    members: Sequence[Member], staying: Set[str], joining: Set[str], healthy_peers: Set[str]
) -> tuple[MembershipChange, str]:
    """Return the next etcd membership change, and the reason if a needed change is blocked.

    `staying`, `joining` and `healthy_peers` are sets of peer URLs. A joining member starts with an empty data
    directory.
    """
    # A learner has no vote, so it can join or leave at any time.
    learner = next((member for member in members if member.learner), None)
    if learner is not None:
        is_about_to_start = learner.peer in joining and not learner.name
        if learner.peer in staying or is_about_to_start:
            return MembershipChange(join=learner.peer), ""
        return MembershipChange(leave=learner.id), ""

    leaving = [member for member in members if member.peer not in staying]
    absent_peers = joining - {member.peer for member in members}
    if not leaving and not absent_peers:
        return NO_CHANGE, ""

    healthy_count = sum(member.peer in healthy_peers for member in members)
    needed = quorum.compute_quorum(len(members))
    if healthy_count < needed:
        return (
            NO_CHANGE,
            f"waiting for etcd quorum before changing members: {healthy_count} of {len(members)} members are "
            f"healthy, {needed} required",
        )

    # Failed members leave first, then new members join, and healthy members leave last.
    failed_ids = [member.id for member in leaving if member.peer not in healthy_peers]
    if failed_ids:
        return MembershipChange(leave=min(failed_ids)), ""
    if absent_peers:
        return MembershipChange(join=min(absent_peers)), ""
    keeps_quorum = healthy_count - 1 >= quorum.compute_quorum(len(members) - 1)
    if not keeps_quorum:
        return NO_CHANGE, "waiting for the remaining etcd members to become healthy before removing a member"
    return MembershipChange(leave=min(member.id for member in leaving)), ""


def is_member_needed(state: ClusterState, node: Node) -> bool:
    """Return whether a node's etcd member and data must be kept because etcd has not removed the member yet."""
    members, _ = _read_reported_members(state)
    is_listed = any(member.peer == format_peer_url(node.address) for member in members)
    return (is_listed or not members) and not _has_lost_data(state, node, members)


def _read_reported_members(state: ClusterState) -> tuple[tuple[Member, ...], MembershipChange]:
    """Return the latest etcd member list that an agent reported, and the membership change that is requested.

    A stale report is harmless: requesting a completed change returns the current list. Reports from healthy members
    take precedence. An unhealthy member or a learner has no new information, and its server's clock may be ahead.
    """
    fleet = state.fleet
    claims = (claim for claim in fleet.list_claims(state.cluster.name) if claim.has_etcd_member)
    member_ids = [claim.node_id for claim in claims if claim.node_id in fleet.reachable]
    healthy_ids = quorum.get_healthy_member_ids(state)
    reports = {
        id: report for id in member_ids if (report := state.find_observation(id, Subject.MEMBERS, ETCD)) is not None
    }
    reporter_id = max(reports, key=lambda id: (id in healthy_ids, reports[id].observed_ms), default="")
    requests = (
        spec
        for id in member_ids
        for spec in state.assignments.get(id, Assignment()).objects
        if isinstance(spec.target, EtcdMembership)
    )
    members = decode_members(reports[reporter_id].message) if reporter_id else ()
    requested_change = next(map(decode_change, requests), NO_CHANGE)
    return members, requested_change


def _update_bootstrap(state: ClusterState, claim: Claim, node: Node, members: Sequence[Member]) -> Claim:
    """Return a node's cluster membership with the etcd bootstrap settings that the node should have now."""
    if claim.has_etcd_member:
        if _has_lost_data(state, node, members) or _was_removed_from_etcd(state, node, members):
            return replace(claim, birth=NO_ETCD_MEMBER)
        was_bootstrapped_alone = "," not in claim.birth.members
        voter_count = sum(member.is_voter for member in members)
        if was_bootstrapped_alone and voter_count >= MIN_VOTERS_TO_RESTART:
            return replace(claim, birth=build_bootstrap(_get_peer_urls(members), joined=True))
        return claim
    # An empty data directory suits only a learner that has never started.
    node_member = next((member for member in members if member.peer == format_peer_url(node.address)), None)
    if node_member is None or node_member.is_voter or node_member.name:
        return claim
    others = [member for member in members if member != node_member]
    return replace(claim, birth=build_bootstrap({**_get_peer_urls(others), node.name: node_member.peer}, joined=True))


def _get_peer_urls(members: Sequence[Member]) -> dict[str, str]:
    """Return the peer URL of each etcd member by its name, or by its ID if it has not started yet."""
    return {member.name or member.id: member.peer for member in members}


def _was_removed_from_etcd(state: ClusterState, node: Node, members: Sequence[Member]) -> bool:
    """Return whether etcd has removed this node's member, which must then rejoin. A canceled removal causes this.

    A member that is still listed by name has only changed its address, and may have the only copy of the data.
    """
    task = state.assignments.get(node.id, Assignment()).find_task(ETCD)
    peers = _get_peer_urls(members)
    if task is None or node.id not in state.fleet.reachable:
        return False
    is_listed = node.name in peers or format_peer_url(node.address) in peers.values()
    if is_listed:
        return False
    other_healthy_ids = quorum.get_healthy_member_ids(state) - {node.id}
    if not other_healthy_ids:
        return False
    return not get_task_status(state.get_observations(node.id), task).is_settled


def _has_lost_data(state: ClusterState, node: Node, members: Sequence[Member]) -> bool:
    """Return whether etcd exits at every start on this node because its data is missing."""
    task = state.assignments.get(node.id, Assignment()).find_task(ETCD)
    if task is None or len(members) < 2 or node.id not in state.fleet.reachable:
        return False
    status = get_task_status(state.get_observations(node.id), task)
    return not status.is_settled and any(text in status.message for text in _DATA_LOSS_MESSAGES)
