"""Determines which nodes are really unreachable, because a restore removes those from the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress

from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.forget_node import (
    DETECTION_TIMEOUT_SECONDS,
    NodeForgetter,
    check_reconnect_time_passed,
)
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.conflicts import Request, check_nodes_adopted
from fairlead_controller.plan.operations.restore.restore_members import list_control_plane_nodes


class NodeProber:
    """Reads a cluster's state after checking that its nodes' reachability is current.

    One instance lives as long as the controller, because it tracks how long agents have been able to connect.
    """

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps, self._forgetter, self._started_at = deps, NodeForgetter(deps), deps.clock.now()

    async def read_state(self, name: str) -> ClusterState:
        """Return the state of a cluster without probing its nodes. Raises `Missing`, or `Refused` during a deletion."""
        cluster = await self._deps.store.read(lambda repositories: require_active_cluster(repositories, name))
        return await self._deps.reconciler.read_state(cluster)

    async def read_probed_state(self, name: str, other_ids: Iterable[str] = ()) -> ClusterState:
        """Probe a cluster's control plane nodes and the nodes in `other_ids`, and return the cluster's state.

        Raises `Refused` if a disconnected control plane node may still reconnect.
        """
        state = await self.read_state(name)
        node_ids = {node.id for node in list_control_plane_nodes(state)} | set(other_ids)
        names = [node.name for node in state.fleet.nodes if node.id in node_ids]
        with suppress(TimeoutError):
            async with asyncio.timeout(DETECTION_TIMEOUT_SECONDS):
                await asyncio.gather(*map(self._forgetter.wait_if_unresponsive, names))
        state = await self.read_state(name)
        # A node that the controller may not change would look lost.
        check_nodes_adopted(Request.RESTORE, state, (node.id for node in list_control_plane_nodes(state)))
        _check_not_reconnecting(state, self._deps.clock.now() - self._started_at)
        return state


def _check_not_reconnecting(state: ClusterState, uptime: float) -> None:
    """Raise `Refused` if a control plane node may still reconnect to a controller that started `uptime` seconds ago."""
    names = [node.name for node in list_control_plane_nodes(state) if node.id not in state.fleet.reachable]
    if names:
        check_reconnect_time_passed(join_names(names), uptime, len(state.fleet.nodes))
