"""Selects the control plane nodes that can create or verify a cluster's snapshots."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.placement.quorum import get_healthy_member_ids
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Sessions
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import FairleadError, Missing, Refused, Unreachable
from fairlead_wire.reasons import Reason

T = TypeVar("T")

NODES_HINT = "Run `fairlead node ls` to check the nodes, and try again when a control plane node is connected."


@dataclass(frozen=True)
class Member:
    """A connected control plane node, and whether its etcd member is healthy."""

    node: Node
    is_healthy: bool


def require_cluster(name: str, cluster: Cluster | None) -> Cluster:
    """Return the cluster. Raises `Missing` if it does not exist."""
    if cluster is None:
        raise Missing(
            f"Cluster {name!r} not found.",
            "Run `fairlead cluster ls` to list clusters.",
            reason=Reason.CLUSTER_NOT_FOUND,
        )
    return cluster


def require_running_cluster(name: str, state: BackupState) -> Cluster:
    """Return the cluster. Raises `Missing` if it does not exist, and `Refused` while it is being restored."""
    if state.is_restoring:
        raise Refused(
            f"Cluster {name} is being restored, so its snapshots cannot be created or verified.",
            "Run `fairlead status` to check the progress, and try again when the restore has finished.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    return require_cluster(name, state.cluster)


def require_disk_space(state: BackupState, node: Node, size_bytes: int) -> None:
    """Raise `Refused` if writing to a node's etcd disk would make its kubelet evict pods."""
    if not state.can_write_on(node.id, size_bytes):
        raise Refused(
            f"The snapshot needs {format_size(size_bytes)} of disk space, which would make the kubelet evict pods.",
            "Free disk space on the node, or lower `spec.components.kubelet.config.evictionHard`.",
            reason=Reason.DISK_FULL,
        )


async def build_slowness_check(store: Store, sessions: Sessions, cluster: str) -> Callable[[], bool]:
    """Return a function that reports whether a control plane node of the cluster is slow."""
    claims = await store.read(lambda repositories: repositories.claims.all())
    node_ids = [claim.node_id for claim in claims if claim.cluster == cluster and claim.role is NodeRole.CONTROL_PLANE]
    return lambda: any(map(sessions.is_slow, node_ids))


async def list_connected_members(deps: BackupDependencies, cluster: Cluster) -> list[Member]:
    """Return the cluster's connected control plane nodes, sorted by name."""
    state = await deps.reconciler.read_state(cluster)
    connected_ids, healthy_ids = deps.sessions.get_connected_ids(), get_healthy_member_ids(state)
    members = (
        Member(state.fleet.get_node(claim.node_id), claim.node_id in healthy_ids)
        for claim in state.fleet.list_claims(cluster.name)
        if claim.role is NodeRole.CONTROL_PLANE and claim.node_id in connected_ids
    )
    return sorted(members, key=lambda member: member.node.name)


async def run_with_failover(cluster: str, members: Sequence[Member], work: Callable[[Node], Awaitable[T]]) -> T:
    """Try `work` on each node and return the first result. If all nodes fail, the first node's error is raised."""
    failures: list[FairleadError] = []
    for member in members:
        try:
            return await work(member.node)
        except FairleadError as error:
            message = f"Node {member.node.name}: {error.message}"
            failures.append(type(error)(message, error.next_step, reason=error.reason))
    if failures:
        raise failures[0]
    raise Unreachable(f"Cluster {cluster} has no connected control plane node.", NODES_HINT, reason=Reason.NODE_AWAY)
