"""Protects etcd quorum during planned restarts.

Invariant: at least ⌊n/2⌋+1 of the n voting members of a running cluster are healthy at all times, unless n ≤ 2. With
one or two members every restart loses quorum, so a planned restart is allowed as a move marked `outage`.

A member counts as healthy only if its agent is connected and has reported the assigned task hash as healthy. A slow
node that has missed three heartbeats does not count, because its whole server may hang.
"""

from __future__ import annotations

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan import catalog
from fairlead_controller.plan.observations import get_task_status

MIN_HA_MEMBERS = 3


def compute_quorum(members: int) -> int:
    """Return how many healthy members an etcd cluster of this size needs."""
    return members // 2 + 1


def restart_causes_outage(component: str, control_planes: int) -> bool:
    """Return whether restarting a component on one of `control_planes` nodes interrupts the Kubernetes API."""
    if component == catalog.ETCD:
        return control_planes < MIN_HA_MEMBERS
    # The API server reaches etcd through api-proxy.
    return component in (catalog.APISERVER, catalog.API_PROXY) and control_planes == 1


def get_member_ids(state: ClusterState) -> frozenset[str]:
    """Return the IDs of the nodes that run an etcd member."""
    claims = state.fleet.list_claims(state.cluster.name)
    return frozenset(claim.node_id for claim in claims if claim.has_etcd_member)


def get_healthy_member_ids(state: ClusterState) -> frozenset[str]:
    """Return the IDs of the connected nodes whose etcd member is healthy."""
    return get_reported_healthy_ids(state) - state.fleet.silent


def find_stop_blocker(state: ClusterState, node_id: str) -> str:
    """Return why stopping etcd on this node would lose quorum, or an empty string if it may be stopped."""
    voting = get_member_ids(state)
    if len(voting) < MIN_HA_MEMBERS or node_id not in get_reported_healthy_ids(state):
        return ""  # stopping an unhealthy member does not reduce the healthy count
    remaining = len(get_healthy_member_ids(state) - {node_id})
    needed = compute_quorum(len(voting))
    if remaining >= needed:
        return ""
    return (
        f"waiting for more healthy etcd members: a restart would leave {remaining} of {len(voting)} healthy, and "
        f"quorum requires {needed}"
    )


def get_reported_healthy_ids(state: ClusterState) -> frozenset[str]:
    """Return the IDs of the reachable nodes that last reported a healthy etcd member, including silent nodes."""
    return frozenset(
        node_id for node_id in get_member_ids(state) & state.fleet.reachable if _is_member_healthy(state, node_id)
    )


def _is_member_healthy(state: ClusterState, node_id: str) -> bool:
    assignment = state.assignments.get(node_id)
    task = assignment.find_task(catalog.ETCD) if assignment is not None else None
    return task is not None and get_task_status(state.get_observations(node_id), task).is_settled
