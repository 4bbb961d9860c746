"""Sends an instruction to any one control plane node of a cluster, with failover to the others."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from fairlead.agent.v1 import session_pb2
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.cluster_status import list_cluster_nodes
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.observations import get_task_status
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.reasons import Reason

RETRY_HINT = "Run `fairlead node ls` to check the nodes, and try again when a control plane node is connected."


async def list_control_plane_nodes(deps: ApiDependencies, cluster: str, component: str) -> Sequence[Node]:
    """Return a cluster's control plane nodes, fast ones with a healthy `component` first. Raises `Missing`."""
    stored_cluster = await deps.store.read(partial(read_cluster, name=cluster))
    state = await deps.reconciler.read_state(stored_cluster)

    nodes = [node for claim, node in list_cluster_nodes(state) if claim.role is NodeRole.CONTROL_PLANE]
    return sorted(
        nodes, key=lambda node: (not is_healthy(state, node.id, component), node.id in state.fleet.slow, node.name)
    )


def is_healthy(state: ClusterState, node_id: str, component: str) -> bool:
    """Return whether a node has last reported its assigned version of a component as healthy."""
    assignment = state.assignments.get(node_id)
    task = assignment.find_task(component) if assignment else None
    return task is not None and get_task_status(state.get_observations(node_id), task).is_settled


async def run_on_control_plane(
    deps: ApiDependencies, cluster: str, component: str, instruction: session_pb2.Instruction, timeout_seconds: float
) -> tuple[Node, session_pb2.InstructionResult]:
    """Try an instruction on each connected control plane node, and return the first node that succeeds and its result.

    If all nodes fail, the last error is raised.
    """
    failure: FairleadError = Unreachable(
        f"Cluster {cluster} has no connected control plane node.", RETRY_HINT, reason=Reason.NODE_AWAY
    )
    connected = deps.sessions.get_connected_ids()
    for node in await list_control_plane_nodes(deps, cluster, component):
        if node.id in connected:
            try:
                return node, await deps.instructions.execute(node.id, instruction, timeout_seconds)
            except FairleadError as error:
                failure = error
    raise failure
