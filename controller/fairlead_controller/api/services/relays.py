"""The gRPC service that tunnels connections to a cluster's API server through a control plane node's agent."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from fairlead.api.v1 import relays_pb2, relays_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, parse_resource_name
from fairlead_controller.api.views.cluster_status import list_cluster_nodes
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.wiring.ports import RelayPipe
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.reasons import Reason

OPEN_TIMEOUT_SECONDS = 15.0
APISERVER_TARGET = "apiserver"


class RelayService(relays_pb2_grpc.RelayServiceServicer):
    """Relays byte streams between clients and a cluster's Kubernetes API server."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def OpenRelay(
        self, requests: AsyncIterator[relays_pb2.OpenRelayRequest], context: Any
    ) -> AsyncIterator[relays_pb2.OpenRelayResponse]:
        """Open a tunnel to a cluster's API server and relay bytes in both directions."""
        cluster = await _read_target_cluster(requests)
        pipe = await self._open_pipe(cluster)
        sender = asyncio.create_task(_forward_requests(requests, pipe))
        try:
            yield relays_pb2.OpenRelayResponse()
            while data := await pipe.read():
                yield relays_pb2.OpenRelayResponse(data=data)
        finally:
            sender.cancel()
            await pipe.close()
            await asyncio.gather(sender, return_exceptions=True)  # The read loop reports the same error.

    async def _open_pipe(self, cluster: str) -> RelayPipe:
        """Open a relay on the first control plane node that accepts it. Raises `Unreachable` if none does."""
        failure = f"No control plane node of cluster {cluster} is reachable."
        for node in await self._list_connected_control_planes(cluster):
            try:
                pipe = await self._deps.relays.open(node.id, APISERVER_TARGET, OPEN_TIMEOUT_SECONDS)
            except Unreachable as error:
                failure = error.message
                continue
            try:
                await self._record_event(cluster, node)
            except BaseException:
                await pipe.close()
                raise
            return pipe
        raise Unreachable(
            failure,
            "Run `fairlead node ls` to check the nodes, and try again when a control plane node is connected.",
            reason=Reason.NODE_AWAY,
        )

    async def _list_connected_control_planes(self, cluster: str) -> list[Node]:
        stored_cluster = await self._deps.store.read(partial(read_cluster, name=cluster))
        state = await self._deps.reconciler.read_state(stored_cluster)
        reachable = self._deps.sessions.get_connected_ids()
        return [
            node
            for claim, node in list_cluster_nodes(state)
            if claim.role is NodeRole.CONTROL_PLANE and node.id in reachable
        ]

    async def _record_event(self, cluster: str, node: Node) -> None:
        message = f"Opened a tunnel to the API server of cluster {cluster}."
        at = self._deps.clock.now()
        await mutations.commit_change(
            self._deps,
            lambda repositories: mutations.record_event(repositories, at, "relay-opened", message, cluster, node.name),
        )


async def _read_target_cluster(requests: AsyncIterator[relays_pb2.OpenRelayRequest]) -> str:
    """Return the cluster name from the first frame of a relay. Raises `Invalid`."""
    first = await anext(aiter(requests), None)
    if first is None or first.WhichOneof("frame") != "target":
        raise Invalid(
            "The first message of a relay (tunnel) must set the `target` field.",
            "Send a message with `target` before any data.",
        )
    return parse_resource_name(CLUSTERS, first.target.cluster, "target.cluster")


async def _forward_requests(requests: AsyncIterator[relays_pb2.OpenRelayRequest], pipe: RelayPipe) -> None:
    """Write the client's data to the relay, then close its sending side."""
    async for request in requests:
        await pipe.write(request.data)
    await pipe.write_eof()
