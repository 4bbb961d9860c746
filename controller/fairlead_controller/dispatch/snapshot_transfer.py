"""The gRPC service from which agents download the etcd snapshots that they restore or verify."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import grpc

from fairlead.agent.v1 import snapshots_pb2, snapshots_pb2_grpc
from fairlead_controller.grpc_server.caller import authenticate_node
from fairlead_controller.model.node import NodeRole
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Backups
from fairlead_wire.errors import Denied, Invalid
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.util.streams import closing_stream


class SnapshotTransferService(snapshots_pb2_grpc.SnapshotTransferServiceServicer):
    """Streams snapshots to the control plane nodes of their cluster."""

    def __init__(self, store: Store, backups: Backups) -> None:
        self._store, self._backups = store, backups

    async def DownloadSnapshot(
        self, request: snapshots_pb2.DownloadSnapshotRequest, context: Any
    ) -> AsyncIterator[snapshots_pb2.DownloadSnapshotResponse]:
        """Stream a snapshot. A snapshot contains the cluster's Secrets, so other nodes are denied."""
        node, cluster = await authenticate_node(context, self._store), parse_cluster_name(request.name)
        if not cluster:
            raise Invalid(
                f"Invalid snapshot name {request.name[:80]!r}.", "Run `fairlead backup snapshot ls` to list names."
            )
        if not await self._store.read(lambda repositories: _is_control_plane(repositories, node.id, cluster)):
            raise Denied(
                f"Node {node.name} cannot download snapshot {request.name[:80]!r}, because it is not a control plane "
                "node of the snapshot's cluster.",
                "Run `fairlead node ls` to check the roles of the nodes.",
            )
        async with closing_stream(self._backups.read(await self._backups.find(request.name))) as chunks:
            async for chunk in chunks:
                yield snapshots_pb2.DownloadSnapshotResponse(data=chunk)


def add_snapshot_transfer_service(server: grpc.aio.Server, store: Store, backups: Backups) -> None:
    """Register the snapshot download service on the fleet listener."""
    snapshots_pb2_grpc.add_SnapshotTransferServiceServicer_to_server(SnapshotTransferService(store, backups), server)


def _is_control_plane(repositories: Repositories, node_id: str, cluster: str) -> bool:
    return any(
        (claim.node_id, claim.cluster, claim.role) == (node_id, cluster, NodeRole.CONTROL_PLANE)
        for claim in repositories.claims.all()
    )
