"""Validates and stores a request to remove a running node. The planner then performs the removal."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import check_node_change_allowed
from fairlead_controller.api.actions.drain_node import resolve_drain_timeout
from fairlead_controller.api.actions.forget_node import NodeMembership, read_membership
from fairlead_controller.api.actions.replace_node import FAILURE_NOTE, find_replacement
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.operations.effects import build_removal_effect
from fairlead_controller.reconcile.node_removal import delete_node
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class RemovalResult:
    """The result of a request to remove a node.

    `operation` performs the removal. It is None in a preview, and for a free node, which is deleted immediately.
    """

    membership: NodeMembership
    operation: Operation | None = None


class NodeRemover:
    """Handles requests to remove a node from its cluster and the fleet."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def preview(self, name: str, request: nodes_pb2.RemoveNodeRequest) -> RemovalResult:
        """Return the node that would be removed. Raises `Missing`, or `Refused` if the removal is not allowed."""
        resolve_drain_timeout(request.drain_seconds)
        connected = self._deps.sessions.get_connected_ids()
        return RemovalResult(
            await self._deps.store.read(lambda repositories: _require_removable(repositories, name, request, connected))
        )

    async def remove(self, name: str, request: nodes_pb2.RemoveNodeRequest) -> RemovalResult:
        """Store the request to remove a node.

        A free node is deleted immediately. Raises the same errors as `preview`.
        """
        drain_timeout = 0 if request.no_drain else resolve_drain_timeout(request.drain_seconds)
        connected = self._deps.sessions.get_connected_ids()
        acceptor = ChangeAcceptor(self._deps.clock)

        def store_removal(repositories: Repositories) -> RemovalResult:
            membership = _require_removable(repositories, name, request, connected)
            at = self._deps.clock.now()
            cluster = membership.cluster
            scope = f"cluster {cluster.name} and the fleet" if cluster else "the fleet"
            message = f"Started removing node {name} (ID {membership.node.id}) from {scope}."
            event = mutations.record_event(
                repositories, at, "removal-accepted", message, cluster.name if cluster else "", name
            )
            if cluster is None:
                delete_node(repositories, membership.node.id)
                return RemovalResult(membership)
            replacement = find_replacement(repositories, name)
            repositories.nodes.put(replace(membership.node, leaves=True, drain_seconds=drain_timeout))
            successor = replacement.successor if replacement else ""
            return RemovalResult(membership, acceptor.start_node_change(repositories, cluster, event, successor))

        return await mutations.commit_change(self._deps, store_removal, self._notify)

    async def _notify(self, result: RemovalResult) -> None:
        """Drop a deleted node's session, or wake the reconciler to start the removal."""
        if result.operation is None:
            self._deps.sessions.forget(result.membership.node.id)
        else:
            self._deps.reconciler.wake(result.operation.cluster, result.operation.cause_id)


def _require_removable(
    repositories: Repositories, name: str, request: nodes_pb2.RemoveNodeRequest, connected: frozenset[str]
) -> NodeMembership:
    """Check that the named node may be removed from the fleet, and return it with its cluster and role.

    Raises `Refused` if the node is unreachable or is the last connected control plane node.
    """
    membership = read_membership(repositories, name, request.id)
    check_node_change_allowed(repositories, membership.node, "remove")
    check_effects(repositories, membership.cluster, build_removal_effect(membership.node, connected))
    if membership.node.leaves:  # Accepted earlier, so this request only follows the removal.
        return membership
    if membership.node.id not in connected and not request.allow_unreachable:
        raise Refused(
            f"Cannot remove {name}: its agent is disconnected, so the server cannot be cleaned up.",
            "Check `docker logs fairlead-agent` on the server. If the server is permanently lost, run `fairlead "
            f"node forget {name}`.",
            reason=Reason.NODE_AWAY,
        )
    if membership.node.lost:
        raise Refused(
            f"Cannot remove {name} yet: a restore left the node out, and its old control plane is still being removed.",
            f"Try again when `fairlead node show {name}` reports a free node.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    is_last_control_plane = membership.role is NodeRole.CONTROL_PLANE and not membership.peer_ids & connected
    if membership.cluster is not None and membership.is_cluster_active and is_last_control_plane:
        raise Refused(
            f"Cannot remove {name}: cluster {membership.cluster.name} has no other connected control plane node.",
            f"Replace the node with `fairlead node replace {name} --with NODE`, or delete the cluster first with "
            f"`fairlead cluster delete {membership.cluster.name}`.",
            reason=Reason.NODE_NEEDED,
        )
    return membership


def describe_removal_effects(membership: NodeMembership, drained: bool) -> Iterator[str]:
    """Yield a message for each consequence of removing a node."""
    cluster = membership.cluster
    name = membership.node.name
    if cluster is not None and membership.is_cluster_active:
        yield (
            f"{name} will be drained first. Its pods will be evicted as PodDisruptionBudgets allow, and rescheduled "
            "where possible."
            if drained
            else f"The pods on {name} will be stopped without a drain, ignoring PodDisruptionBudgets."
        )
    if cluster is not None:
        yield f"{name} will leave cluster {cluster.name}, and Fairlead's components will be removed from the server."
        yield FAILURE_NOTE.format(node=name)
    yield f"{name} will be deleted from the fleet. To add the server again later, run `fairlead node token create`."
