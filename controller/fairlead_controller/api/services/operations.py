"""The gRPC service for operations, which track the progress of cluster changes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from fairlead.api.v1 import operations_pb2, operations_pb2_grpc
from fairlead_controller.api.access import LOG_READERS, get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import (
    build_page_token_error,
    decode_page_token,
    encode_page_token,
    resolve_page_size,
)
from fairlead_controller.api.resource_names import CLUSTERS, OPERATIONS, build_not_found_error, parse_resource_name
from fairlead_controller.api.views.activities import load_activity_messages
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.api.views.hook_logs import add_hook_log
from fairlead_controller.api.views.messages import build_operation_message
from fairlead_controller.api.views.phases import add_phases, add_rolling_phases
from fairlead_controller.concurrency.offload import run_planner, run_sized
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.store.port import Repositories

_STATES = {
    operations_pb2.OperationState.Value(f"OPERATION_STATE_{state.name}"): state.value for state in OperationState
}


class OperationService(operations_pb2_grpc.OperationServiceServicer):
    """Reads, lists and watches operations."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def GetOperation(
        self, request: operations_pb2.GetOperationRequest, context: Any
    ) -> operations_pb2.GetOperationResponse:
        """Return an operation with the current state of its steps."""
        operation = await self._require_operation(parse_resource_name(OPERATIONS, request.name))
        return operations_pb2.GetOperationResponse(operation=await load_operation_message(self._deps, operation))

    async def ListOperations(
        self, request: operations_pb2.ListOperationsRequest, context: Any
    ) -> operations_pb2.ListOperationsResponse:
        """Return one page of operations without their steps, newest first."""
        cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster") if request.cluster else ""
        size = resolve_page_size(request.page_size)
        (before, last_id) = _decode_operations_token(request.page_token)
        allowed_clusters = get_caller().clusters
        state = _STATES.get(request.state, "")
        # Read one extra operation to find out whether there is another page.
        operations = await self._deps.store.read(
            lambda repositories: repositories.operations.all(
                cluster, size + 1, before, last_id, allowed_clusters, state
            )
        )
        entries = operations[:size]
        next_token = (
            encode_page_token(OPERATIONS, (entries[-1].created_at, entries[-1].id)) if len(operations) > size else ""
        )
        messages = [build_operation_message(operation) for operation in entries]
        return operations_pb2.ListOperationsResponse(operations=messages, next_page_token=next_token)

    async def WatchOperation(
        self, request: operations_pb2.WatchOperationRequest, context: Any
    ) -> AsyncIterator[operations_pb2.WatchOperationResponse]:
        """Stream an operation's state after each change, until the operation finishes.

        Only this method adds a hook's log to the error, because support bundles contain the results of the others.
        """
        operation_id = parse_resource_name(OPERATIONS, request.name)
        feed = self._deps.feed
        topic = f"operation/{operation_id}"
        last_sent = None
        while True:
            version = feed.get_version(topic)
            operation = await self._require_operation(operation_id)
            message = await load_operation_message(self._deps, operation)
            if get_caller().role in LOG_READERS:
                message.error = await add_hook_log(self._deps, operation.cluster, message.error)
            if message != last_sent:
                yield operations_pb2.WatchOperationResponse(operation=message)
            if operation.state is not OperationState.RUNNING:
                return
            last_sent = message
            await feed.wait_for_change(topic, version)

    async def GetActivities(
        self, request: operations_pb2.GetActivitiesRequest, context: Any
    ) -> operations_pb2.GetActivitiesResponse:
        """Return the unfinished work of all drivers."""
        cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster") if request.cluster else ""
        activities = await load_activity_messages(self._deps, cluster, get_caller().clusters)
        return operations_pb2.GetActivitiesResponse(activities=activities)

    async def _require_operation(self, operation_id: str) -> Operation:
        """Return the stored operation with this ID. Raises `Missing`."""
        operation = await self._deps.store.read(lambda repositories: repositories.operations.get(operation_id))
        if operation is None:
            raise build_not_found_error(OPERATIONS, operation_id)
        return operation


def _decode_operations_token(token: str) -> tuple[float, str]:
    """Return the creation time and ID of the last operation on the previous page. Raises `Invalid`."""
    match decode_page_token(OPERATIONS, token):
        case None:
            return 0.0, ""
        case (float(at), str(operation_id)):
            return at, operation_id
        case float(at):  # The token format of an earlier release.
            return at, ""
    raise build_page_token_error()


async def load_operation_message(deps: ApiDependencies, operation: Operation) -> operations_pb2.Operation:
    """Return an operation's API message with the current state of its steps and phases."""
    operation, steps = await deps.reconciler.get_operation_progress(operation)
    message = await run_sized(len({step.node for step in steps}), build_operation_message, operation, steps)

    def read_cluster(repositories: Repositories) -> Cluster | None:
        """Return the operation's cluster if the operation has phases."""
        cluster = repositories.clusters.get(operation.cluster)
        rolling = find_rolling_operation(repositories, cluster) if cluster else None
        return cluster if operation.kind.has_phases or (rolling is not None and rolling.id == operation.id) else None

    cluster = await deps.store.read(read_cluster)
    if cluster is None:
        return message
    state = await deps.reconciler.read_state(cluster)
    return await run_planner(state, add_phases if operation.kind.has_phases else add_rolling_phases, message, state)
