"""Deletes the Node objects that the kubelets of forgotten nodes register again.

Docker starts a returning server's kubelet before its agent can stop it, and a kubelet may not delete its own Node. A
control plane node therefore looks for those Nodes periodically, which works even if the returned agent does not run.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection

import structlog

from fairlead.agent.v1 import session_pb2
from fairlead_controller.model.node import NodeRole
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Instructions, Sessions
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.facts import Capability

INTERVAL_SECONDS = 15.0
TIMEOUT_SECONDS = 15.0
MAX_NAMES_PER_CLUSTER = 100
"""Each name costs one request to the API server, so only the most recently forgotten nodes are checked."""
_log = structlog.get_logger(__name__)


async def delete_returned_nodes_forever(store: Store, sessions: Sessions, instructions: Instructions) -> None:
    """Delete the Nodes of forgotten nodes periodically until canceled."""
    while True:
        await asyncio.sleep(INTERVAL_SECONDS)
        await delete_returned_nodes(store, sessions.get_connected_ids(), instructions)


async def delete_returned_nodes(store: Store, connected: Collection[str], instructions: Instructions) -> None:
    """Have one connected control plane node of each cluster delete the Nodes of the cluster's forgotten nodes."""

    async def delete_in_cluster(names: list[str], control_plane_ids: list[str]) -> None:
        instruction = session_pb2.Instruction(delete_returned_nodes=session_pb2.DeleteReturnedNodes(names=names))
        for node_id in control_plane_ids:
            try:
                await instructions.execute(node_id, instruction, TIMEOUT_SECONDS)
            except FairleadError as error:
                _log.debug("cannot check for the Nodes of forgotten nodes", node=node_id, error=error.message)
            else:
                return

    def list_requests(repositories: Repositories) -> list[tuple[list[str], list[str]]]:
        return [
            (names[:MAX_NAMES_PER_CLUSTER], _list_control_plane_ids(repositories, cluster, connected))
            for cluster, names in _list_forgotten_names(repositories).items()
        ]

    await asyncio.gather(*(delete_in_cluster(*request) for request in await store.read(list_requests)))


def _list_forgotten_names(repositories: Repositories) -> dict[str, list[str]]:
    """Return the names of each cluster's forgotten nodes that no current member has, newest first."""
    fleet = repositories.fleets.get()
    forgotten = repositories.nodes.list_forgotten()
    if not forgotten or fleet is None or fleet.restored_at > 0:
        return {}
    node_ids = {node.name: node.id for node in repositories.nodes.all()}
    names: dict[str, list[str]] = {}
    for cluster, name in dict.fromkeys((node.cluster, node.name) for node in forgotten):
        claim = repositories.claims.get(node_ids.get(name, ""))
        if claim is None or claim.cluster != cluster:
            names.setdefault(cluster, []).append(name)
    return names


def _list_control_plane_ids(repositories: Repositories, cluster: str, connected: Collection[str]) -> list[str]:
    """Return the connected control plane nodes of a cluster whose agents can delete returned Nodes."""
    claims = (claim for claim in repositories.claims.all() if claim.cluster == cluster)
    nodes = (repositories.nodes.get(claim.node_id) for claim in claims if claim.role is NodeRole.CONTROL_PLANE)
    capable = (node for node in nodes if node and Capability.RETURNED_NODES in node.facts.capabilities)
    return [node.id for node in capable if node.id in connected]
