"""Sends the requests of the volume service, and follows their operations."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterable, Sequence
from typing import Any

from fairlead.api.v1 import volumes_pb2
from fairlead.api.v1.volumes_pb2 import VolumeOperation
from fairlead.client.connection import NODE_CALL_SECONDS
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.render.console import print_err
from fairlead_cli.render.volumes import (
    format_progress,
)
from fairlead_wire.errors import Overdue

CALL_TIMEOUT_SECONDS = NODE_CALL_SECONDS
"""The controller lists the bucket, and may query a node for each volume."""
PROGRESS_SECONDS = 5.0


def send_request(run: OperationRun, request: Any) -> Any:
    """Send a request to the method of `VolumeService` that its type is named after."""
    method = type(request).__name__.removesuffix("Request")
    return run.call(lambda client: getattr(client.volumes, method), request, CALL_TIMEOUT_SECONDS)


def follow_operations(
    run: OperationRun, cluster: str, operations: Sequence[VolumeOperation], capture_seconds: float | None = None
) -> list[VolumeOperation]:
    """Print the progress of operations on stderr until none is running, and return their last states.

    With `capture_seconds`, wait at most that long, and only until the copies have captured their data.
    """
    latest, shown = {item.id: item for item in operations}, dict[str, tuple[object, float]]()
    request = volumes_pb2.WatchVolumeOperationsRequest(cluster=f"clusters/{cluster}", ids=latest)

    def show(updates: Iterable[VolumeOperation]) -> None:
        for item in updates:
            state, shown_at = shown.get(item.id, (None, 0.0))
            is_due = item != latest[item.id] and time.monotonic() - shown_at >= PROGRESS_SECONDS
            if item.running and (is_due or state != (item.phase, item.waits_for)):
                print_err(format_progress(item))
                shown[item.id] = (item.phase, item.waits_for), time.monotonic()
            latest[item.id] = item

    async def follow(client: Client) -> None:
        async for response in client.following(client.volumes.WatchVolumeOperations, request):
            show(response.operations)
            if capture_seconds and all(map(_has_captured, latest.values())):
                return
            # Finished operations expire, so a reconnect requests only the others.
            request.ids[:] = [item.id for item in response.operations if item.running] or [*request.ids]

    if operations:
        run_with_client(run.context, lambda client: _wait_in_time(follow(client), capture_seconds))
    return [*latest.values()]


def _has_captured(operation: VolumeOperation) -> bool:
    return operation.captured or not operation.running


async def _wait_in_time(work: Awaitable[None], seconds: float | None) -> None:
    try:
        await asyncio.wait_for(work, seconds)
    except TimeoutError:
        raise Overdue(f"The copy has taken over {seconds:.0f} s.", "Raise `--timeout`.") from None
