"""The gRPC service through which restic on a node reaches the repository of one volume."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import grpc

from fairlead.agent.v1 import volumes_pb2, volumes_pb2_grpc
from fairlead_controller.dispatch.relays import FIRST_FRAME_TIMEOUT_SECONDS
from fairlead_controller.grpc_server.caller import authenticate_node
from fairlead_controller.store.port import Store
from fairlead_controller.volumes.repositories.rest_server import Grant, RestConnection


class VolumeRepositoryService(volumes_pb2_grpc.VolumeRepositoryServiceServicer):
    """Serves the repositories in `grants`, which are keyed by node ID and grant ID."""

    def __init__(self, store: Store, grants: Mapping[tuple[str, str], Grant]) -> None:
        self._store, self._grants = store, grants

    async def TunnelRepository(self, request_iterator: Any, context: Any) -> None:  # type: ignore[override]
        """Serve one connection. The method reads and writes through `context`."""

        async def receive() -> bytes:
            frame = await context.read()
            return b"" if frame is grpc.aio.EOF else bytes(frame.data)

        async def send(chunk: bytes) -> None:
            await context.write(volumes_pb2.TunnelRepositoryResponse(data=chunk))

        node = await authenticate_node(context, self._store)
        async with asyncio.timeout(FIRST_FRAME_TIMEOUT_SECONDS):
            first = await context.read()
        if first is not grpc.aio.EOF:
            await RestConnection(self._grants.get((node.id, first.grant)), receive, send).serve()
