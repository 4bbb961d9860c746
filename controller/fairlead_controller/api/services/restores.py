"""The gRPC service that restores etcd snapshots and recovers clusters from quorum loss."""

from __future__ import annotations

from typing import Any

from fairlead.api.v1 import operations_pb2, restores_pb2, restores_pb2_grpc
from fairlead_controller.api.actions.restore.restorer import RequestOptions, Restorer, RestoreResult
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, SNAPSHOTS, parse_resource_name
from fairlead_controller.api.services.operations import load_operation_message


class RestoreService(restores_pb2_grpc.RestoreServiceServicer):
    """Starts, confirms and undoes restores and recoveries."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps, self._restorer = deps, Restorer(deps)

    async def RestoreSnapshot(
        self, request: restores_pb2.RestoreSnapshotRequest, context: Any
    ) -> restores_pb2.RestoreSnapshotResponse:
        """Start restoring a snapshot, or preview that with `validate_only`."""
        snapshot = parse_resource_name(SNAPSHOTS, request.snapshot, "snapshot")
        cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster") if request.cluster else ""
        options = RequestOptions(
            request.validate_only,
            request.request_id,
            request.preview_token,
            request.prune,
            request.skip_reconciliation,
            tuple(request.control_plane_nodes),
        )
        result = await self._restorer.restore(snapshot, cluster, options)
        return restores_pb2.RestoreSnapshotResponse(
            operation=await self._load_operation(result), preview=result.preview, notes=result.notes
        )

    async def RecoverCluster(
        self, request: restores_pb2.RecoverClusterRequest, context: Any
    ) -> restores_pb2.RecoverClusterResponse:
        """Start recovering a cluster from quorum loss, or preview that with `validate_only`."""
        options = RequestOptions(request.validate_only, request.request_id, request.preview_token)
        result = await self._restorer.recover(parse_resource_name(CLUSTERS, request.cluster, "cluster"), options)
        return restores_pb2.RecoverClusterResponse(
            operation=await self._load_operation(result), preview=result.preview, notes=result.notes
        )

    async def ConfirmRestore(
        self, request: restores_pb2.ConfirmRestoreRequest, context: Any
    ) -> restores_pb2.ConfirmRestoreResponse:
        """Confirm a completed restore or recovery."""
        operation = await self._restorer.confirm(parse_resource_name(CLUSTERS, request.cluster, "cluster"))
        return restores_pb2.ConfirmRestoreResponse(operation=await load_operation_message(self._deps, operation))

    async def UndoRestore(
        self, request: restores_pb2.UndoRestoreRequest, context: Any
    ) -> restores_pb2.UndoRestoreResponse:
        """Abort a restore or return to the state before it, or preview that with `validate_only`."""
        options = RequestOptions(request.validate_only, request.request_id, request.preview_token)
        result = await self._restorer.undo(parse_resource_name(CLUSTERS, request.cluster, "cluster"), options)
        return restores_pb2.UndoRestoreResponse(
            operation=await self._load_operation(result),
            preview=result.preview,
            notes=result.notes,
            aborts=result.aborts,
        )

    async def _load_operation(self, result: RestoreResult) -> operations_pb2.Operation | None:
        return await load_operation_message(self._deps, result.operation) if result.operation else None
