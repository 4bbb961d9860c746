"""Forgets an unreachable node: deletes its records without cleaning up its server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from math import inf

from fairlead.agent.v1 import session_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.cluster_lookup import check_node_change_allowed
from fairlead_controller.api.actions.drain_node import require_node
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.node import Node, NodeRecovery, NodeRole
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.restore.restore_members import warn_of_rollback
from fairlead_controller.plan.operations.restore.tables import WAIT_FOR_SERVER
from fairlead_controller.reconcile.node_removal import RETURN_NOTE, forget_node
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.util.backoff import RECONNECT_ATTEMPTS, compute_reconnect_spread

RECONNECT_GRACE_SECONDS = 60.0
DETECTION_TIMEOUT_SECONDS = 60.0
"""Longer than three heartbeats in the largest fleet."""
PROBE_TIMEOUT_SECONDS = 2.0
POLL_INTERVAL_SECONDS = 0.5


@dataclass(frozen=True)
class NodeMembership:
    """A node with its cluster and role.

    `peer_ids` has the node IDs of the cluster's other control plane nodes.
    `has_etcd_peer` is set if another node of the cluster has an etcd member.
    """

    node: Node
    cluster: Cluster | None = None
    role: NodeRole = NodeRole.WORKER
    peer_ids: frozenset[str] = frozenset()
    has_etcd_peer: bool = False

    @property
    def is_cluster_active(self) -> bool:
        """Whether the node is in a cluster that is not being deleted."""
        return self.cluster is not None and self.cluster.phase is ClusterPhase.ACTIVE

    @property
    def is_replaced_by_restore(self) -> bool:
        """Whether the node is a lost control plane node of a cluster whose restore waits for new servers."""
        phased = self.cluster.phased if self.cluster else None
        return phased is not None and phased.phase == WAIT_FOR_SERVER.name and self.node.id in phased.restore.lost_ids

    @property
    def is_needed_for_rollback(self) -> bool:
        """Whether a waiting restore has no etcd member to roll back to without the node."""
        return self.is_replaced_by_restore and not self.has_etcd_peer


def check_reconnect_time_passed(names: str, uptime: float, fleet_size: int) -> None:
    """Raise `Refused` if the controller has started so recently that the named disconnected nodes may be healthy."""
    grace = max(RECONNECT_GRACE_SECONDS, RECONNECT_ATTEMPTS * compute_reconnect_spread(fleet_size))
    if (uptime := max(uptime, 0.0)) < grace:
        raise Refused(
            f"The controller started only {uptime:.0f} s ago, so {names} may still reconnect.",
            f"Try again in {grace - uptime:.0f} s.",
            reason=Reason.NODE_CONNECTED,
        )


def check_disconnected(name: str, connected: bool, uptime: float, fleet_size: int) -> None:
    """Raise `Refused` if the node is connected or may still reconnect after a controller restart.

    `uptime` is the number of seconds since the controller started.
    """
    if connected:
        raise Refused(
            f"Node {name} is still connected. `fairlead node forget` is only for unreachable nodes.",
            f"Run `fairlead node remove {name}` to remove the node from its cluster and the fleet. To forget the "
            "node anyway, first remove its agent with `docker rm -f fairlead-agent` on the server.",
            reason=Reason.NODE_CONNECTED,
        )
    check_reconnect_time_passed(f"the agent on {name}", uptime, fleet_size)


def check_not_last_control_plane(membership: NodeMembership, connected: frozenset[str]) -> None:
    """Raise `Refused` if the node is a control plane node of an active cluster that has no other connected one."""
    cluster = membership.cluster
    name = membership.node.name
    if cluster is None or not membership.is_cluster_active or membership.role is not NodeRole.CONTROL_PLANE:
        return
    delete_command = f"`fairlead cluster delete {cluster.name} --no-wait`"
    restore_advice = "restore the cluster on other servers with `fairlead backup snapshot restore`"
    if not membership.peer_ids:
        raise Refused(
            f"{name} is the only control plane node of cluster {cluster.name}. The cluster would be lost without it.",
            f"Bring the server back online, {restore_advice}, or delete the cluster first with {delete_command}.",
            reason=Reason.NODE_NEEDED,
        )
    if not membership.peer_ids & connected:
        raise Refused(
            f"Cluster {cluster.name} cannot continue without {name}: all other control plane nodes are unreachable.",
            f"Bring a control plane node back online first, {restore_advice}, or delete the cluster with "
            f"{delete_command}.",
            reason=Reason.NODE_NEEDED,
        )


def warn_if_possibly_running(node: Node) -> Iterator[str]:
    """Yield a warning if a node may be disconnected only because the controller's database was restored."""
    if node.recovery is NodeRecovery.UNSEEN:
        yield (
            f"{node.name} has not connected since the controller was restored. If its server is still running, check "
            "the server's connection to the controller, and run `fairlead fleet show` before you continue."
        )
    elif node.recovery is NodeRecovery.UNKNOWN:
        yield (
            f"{node.name} may still be running, because a restored controller rejects agents that enrolled after the "
            "backup. To keep a running server and its pods, enroll it again and run `fairlead fleet confirm` instead."
        )


def describe_forget_effects(membership: NodeMembership) -> Iterator[str]:
    """Yield a message for each consequence of forgetting a node."""
    cluster = membership.cluster
    name = membership.node.name
    if cluster is not None and membership.is_cluster_active:
        yield from warn_if_possibly_running(membership.node)
        if membership.is_needed_for_rollback:
            yield f"The restore of cluster {cluster.name} can no longer be canceled."
        elif membership.is_replaced_by_restore:
            yield from warn_of_rollback(cluster, membership.peer_ids)
        elif membership.role is NodeRole.CONTROL_PLANE:
            yield (
                f"The node's etcd member is removed. If the spec of {cluster.name} still requires the same number of "
                "control plane nodes, an available node that is not in any cluster becomes the replacement. Run "
                "`fairlead plan` to check."
            )
        yield (
            f"{name} is deleted from Kubernetes cluster {cluster.name}, and its pods are rescheduled where possible."
        )
        yield RETURN_NOTE
    elif cluster is not None:
        yield f"The deletion of cluster {cluster.name} continues without {name}."
    elif membership.node.lost:
        yield f"{name} still has the control plane and etcd data of its former cluster. {RETURN_NOTE}"
    yield (
        f"Fairlead does not clean up {name}. All containers and files remain on the "
        f"server{_format_etcd_data_note(membership)}."
    )
    yield (
        "The node's agent can no longer connect. To add the server to the fleet again, run `fairlead node token "
        "create`."
    )


def _format_etcd_data_note(membership: NodeMembership) -> str:
    """Return the message suffix ", including etcd data" for a control plane node, or "" for any other node."""
    has_etcd_data = membership.cluster is not None and membership.role is NodeRole.CONTROL_PLANE
    return ", including etcd data" if has_etcd_data else ""


@dataclass(frozen=True)
class ForgetResult:
    """A forgotten node's former membership, and the clusters that may have been waiting for the node."""

    membership: NodeMembership
    clusters: tuple[str, ...]


class NodeForgetter:
    """Deletes unreachable nodes from the fleet without cleaning up their servers.

    One instance lives as long as the controller, because it tracks how long agents have been able to connect.
    """

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._started_at = deps.clock.now()

    async def preview(self, name: str, node_id: str, is_stopped: bool = False) -> NodeMembership:
        """Return the membership of the node that would be forgotten.

        Raises `Missing`, or `Refused` if it is not allowed. The agent of a server that `is_stopped` cannot reconnect.
        """
        return await self._deps.store.read(self._build_precondition_check(name, node_id, is_stopped))

    async def forget(self, name: str, node_id: str, is_stopped: bool = False) -> NodeMembership:
        """Delete the node from the fleet. Raises the same errors as `preview`."""
        check = self._build_precondition_check(name, node_id, is_stopped)
        now = self._deps.clock.now()

        def delete_node(repositories: Repositories) -> ForgetResult:
            membership = check(repositories)
            forget_node(repositories, membership.node, now)
            if membership.is_needed_for_rollback and (restored := membership.cluster) and restored.phased:
                # After a rollback without the previous members, new servers would create an empty cluster.
                phased = replace(restored.phased, irreversible=True)
                store_operations(repositories, lifecycle.advance_restore(restored, phased))
            cluster = membership.cluster.name if membership.cluster else ""
            message = (
                f"Forgot node {name} (ID {membership.node.id}) and deleted it from the fleet. Its server was not "
                "cleaned up."
            )
            mutations.record_event(repositories, now, "node-forgotten", message, cluster, name)
            return ForgetResult(
                membership, tuple(stored_cluster.name for stored_cluster in repositories.clusters.all())
            )

        return (await mutations.commit_change(self._deps, delete_node, self._notify)).membership

    async def wait_if_unresponsive(self, name: str) -> None:
        """If the node counts as connected but does not respond, wait until missed heartbeats make it unreachable."""
        deps = self._deps
        node = await deps.store.read(lambda repositories: repositories.nodes.get_by_name(name))
        if node is None or node.id not in deps.sessions.get_connected_ids():
            return
        probe = session_pb2.Instruction(show_assignment=session_pb2.ShowAssignment())
        with suppress(FairleadError):
            await deps.instructions.execute(node.id, probe, PROBE_TIMEOUT_SECONDS)
            return
        # A message that was in transit when the node failed has arrived by now, and is no sign of life.
        last_seen = deps.sessions.get_last_seen().get(node.id)
        while node.id in deps.sessions.get_connected_ids() and deps.sessions.get_last_seen().get(node.id) == last_seen:  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    def check_unreachable(self, name: str, node_id: str, fleet_size: int) -> None:
        """Raise `Refused` if the node is connected or may still reconnect after a controller restart."""
        connected = self._deps.sessions.get_connected_ids()
        uptime = self._deps.clock.now() - self._started_at
        check_disconnected(name, node_id in connected, uptime, fleet_size)

    def _build_precondition_check(
        self, name: str, node_id: str, is_stopped: bool
    ) -> Callable[[Repositories], NodeMembership]:
        """Return a function for a transaction that loads the node and raises if it may not be forgotten."""
        connected = self._deps.sessions.get_connected_ids()
        uptime = inf if is_stopped else self._deps.clock.now() - self._started_at

        def check_preconditions(repositories: Repositories) -> NodeMembership:
            membership = read_membership(repositories, name, node_id)
            check_node_change_allowed(repositories, membership.node, "forget", allow_lost=True)
            check_disconnected(name, membership.node.id in connected, uptime, len(repositories.nodes.all()))
            if not membership.is_replaced_by_restore:
                check_not_last_control_plane(membership, connected)
            return membership

        return check_preconditions

    async def _notify(self, result: ForgetResult) -> None:
        """Drop the node's session and wake every cluster, since any of them may have been waiting for the node."""
        self._deps.sessions.forget(result.membership.node.id)
        for cluster in result.clusters:
            self._deps.reconciler.wake(cluster, is_urgent=True)


def read_membership(repositories: Repositories, name: str, node_id: str = "") -> NodeMembership:
    """Return the cluster and role of the named node. Raises `Missing` if it is unknown or does not match `node_id`."""
    node, claim = require_node(repositories, name, node_id)
    if claim is None:
        return NodeMembership(node)
    others = [other for other in repositories.claims.all() if other.cluster == claim.cluster and other != claim]
    peer_ids = frozenset(other.node_id for other in others if other.role is NodeRole.CONTROL_PLANE)
    has_etcd_peer = any(other.has_etcd_member for other in others)
    return NodeMembership(node, repositories.clusters.get(claim.cluster), claim.role, peer_ids, has_etcd_peer)
