"""Detects the loss of etcd quorum and split brain.

Each agent reports only its own member. A member is healthy only with quorum, so one healthy member proves quorum even
if others are unreachable.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.observations import ObservedStatus, get_task_status
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.placement.etcd_bootstrap import format_peer_url
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.status.facts import HealthFacts
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.etcd_members import decode_members
from fairlead_wire.protocol.task import TaskState

QUORUM_DEPENDENT_COMPONENTS = frozenset((*catalog.CONTROL_PLANE, *catalog.VIP_COMPONENTS, catalog.KUBELET))
"""The components that recover when quorum returns. The kubelet is one, because the API server reports its health."""
RESTART_REMEDY = "Bring {nodes} back online. etcd recovers automatically once {needed} of {all} members are running."
RECOVERY_HINT = " If {condition}, run `fairlead cluster recover {cluster}`."


@dataclass(frozen=True)
class MemberHealth:
    """The names of the voting etcd members, grouped by health.

    `unreachable` members have no agent session. `unhealthy` maps reachable members to the time when they became
    unhealthy, and is empty if any member is healthy.
    """

    voters: tuple[str, ...]
    unreachable: tuple[str, ...]
    unhealthy: Mapping[str, float]

    @property
    def quorum_size(self) -> int:
        """The number of members that etcd needs for quorum."""
        return quorum.compute_quorum(len(self.voters))


def check_quorum(facts: HealthFacts) -> Iterator[Concern]:
    """Report that etcd has lost quorum, so that the Kubernetes API is unavailable."""
    if concern := find_quorum_loss(facts.state):
        yield concern


def find_quorum_loss(state: ClusterState) -> Concern | None:
    """Return a concern if etcd has lost quorum, or None if it has quorum or its state is unknown."""
    members = _get_member_health(state)
    if not members.unhealthy or (len(members.voters) < quorum.MIN_HA_MEMBERS and not members.unreachable):
        return None
    if len(members.voters) - len(members.unreachable) < members.quorum_size:
        at_fault = members.unreachable
        cause = f"{join_names(members.unreachable)} {choose_verb(members.unreachable)} unreachable."
        condition = "those servers are permanently lost"
    elif len(members.unhealthy) + len(members.unreachable) == len(members.voters):
        at_fault = (*members.unreachable, *members.unhealthy)
        cause = f"etcd is unhealthy or unreachable on every member ({join_names(members.voters)})."
        condition = "etcd does not recover"
    else:
        return None
    return Concern(
        at_fault,
        catalog.ETCD,
        f"Cluster {state.cluster.name} has lost etcd quorum (the Kubernetes API is unavailable, but existing pods "
        "keep running).",
        cause,
        RESTART_REMEDY.format(nodes=join_names(at_fault), needed=members.quorum_size, all=len(members.voters))
        + RECOVERY_HINT.format(condition=condition, cluster=state.cluster.name),
        min(members.unhealthy.values()),
    )


def is_cause(quorum_loss: Concern, concern: Concern) -> bool:
    """Return whether lost quorum explains the concern about a component. A faulty member keeps its own concern."""
    is_faulty_member = concern.subject == catalog.ETCD and concern.nodes[0] in quorum_loss.nodes
    return concern.subject in QUORUM_DEPENDENT_COMPONENTS and not concern.task_failed and not is_faulty_member


def check_split_brain(facts: HealthFacts) -> Iterator[Concern]:
    """Report two healthy etcd members that belong to different etcd clusters."""
    state = facts.state
    names = {node_id: state.fleet.get_node(node_id).name for node_id in quorum.get_healthy_member_ids(state)}
    reports = (
        (name, state.find_observation(node_id, Subject.MEMBERS, catalog.ETCD)) for node_id, name in names.items()
    )
    member_ids = {name: {member.id for member in decode_members(report.message)} for name, report in reports if report}
    for first, second in combinations(sorted(filter(member_ids.get, member_ids)), 2):
        if member_ids[first].isdisjoint(member_ids[second]):
            yield Concern(
                (first, second),
                catalog.ETCD,
                f"{first} and {second} belong to different etcd clusters (split brain), so their data diverges.",
                cure="Decide which etcd cluster has the data that you want to keep. Shut down the servers with "
                "the outdated data, and run `fairlead node replace` for each of them.",
            )
            return


def describe_fault_tolerance(state: ClusterState, unreachable: Collection[str]) -> str:
    """Describe how many more etcd members may fail while these nodes are unreachable.

    The result is empty if none of them is a member, or if no current report shows that etcd has quorum.
    """
    members = _get_member_health(state)
    claimed = {state.fleet.get_node(node_id).name for node_id in quorum.get_member_ids(state)}
    remaining = len(set(members.voters) - set(members.unreachable))
    has_quorum = remaining >= members.quorum_size and bool(quorum.get_healthy_member_ids(state))
    if claimed.isdisjoint(unreachable) or not has_quorum:
        return ""
    spare = remaining - members.quorum_size
    outlook = (
        f"it can tolerate {spare} more {'failure' if spare == 1 else 'failures'}"
        if spare
        else "one more failure would lose quorum"
    )
    if remaining == len(members.voters):
        return (
            f"etcd has only {remaining} {'member' if remaining == 1 else 'members'} "
            f"({join_names(members.voters)}): {outlook}."
        )
    return f"etcd still has quorum with {remaining} of {len(members.voters)} members: {outlook}."


def _get_member_health(state: ClusterState) -> MemberHealth:
    voters = _list_voters(state)
    statuses = {
        name: _get_etcd_status(state, node_id) for name, node_id in voters.items() if node_id in state.fleet.reachable
    }
    unhealthy = {name: status.at / 1000 for name, status in statuses.items() if status.state is TaskState.UNHEALTHY}
    return MemberHealth(
        tuple(voters),
        tuple(name for name in voters if name not in statuses),
        {} if any(status.is_settled for status in statuses.values()) else unhealthy,
    )


def _list_voters(state: ClusterState) -> dict[str, str]:
    """Return the node ID of each voting etcd member by name, sorted. The ID is "" for a member without a node.

    Claims are used only until etcd has reported its members, because the two differ after a manual recovery.
    """
    nodes = [state.fleet.get_node(node_id) for node_id in quorum.get_member_ids(state)]
    by_peer = {format_peer_url(node.address): (node.name, node.id) for node in nodes}
    voters = [member for member in plan_membership(state).members if member.is_voter]
    reported = [by_peer.get(member.peer, (member.name or member.id, "")) for member in voters]
    return dict(sorted(reported or ((node.name, node.id) for node in nodes)))


def _get_etcd_status(state: ClusterState, node_id: str) -> ObservedStatus:
    assignment = state.assignments.get(node_id)
    task = assignment.find_task(catalog.ETCD) if assignment is not None else None
    return ObservedStatus(TaskState.PENDING) if task is None else get_task_status(state.get_observations(node_id), task)
