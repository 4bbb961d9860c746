"""Shows the progress of an operation until it ends, even across controller restarts."""

from __future__ import annotations

import time
from collections.abc import Callable

from fairlead.api.v1 import operations_pb2
from fairlead_cli.client import Client
from fairlead_cli.render.phases import create_phase_display
from fairlead_cli.render.progress import OperationDisplay, create_display
from fairlead_wire.display.rolling import get_running_phase
from fairlead_wire.errors import FairleadError, Refused

Operation = operations_pb2.Operation


async def follow_operation(
    client: Client,
    operation: Operation,
    progress: OperationDisplay | None = None,
    until: Callable[[Operation], bool] = lambda _: False,
) -> Operation:
    """Show an operation's progress until it ends or `until` returns true, and return its last state.

    Progress goes to `progress`, or to standard output by default. Raises `Unreachable` if the controller stays
    unreachable.
    """
    request = operations_pb2.WatchOperationRequest(name=operation.name)
    with progress or _create_display(operation) as view:
        view.show(operation)
        if operation.state == operations_pb2.OPERATION_STATE_RUNNING:
            async for response in client.following(client.operations.WatchOperation, request):
                operation = response.operation
                view.show(operation)
                if until(operation):
                    break
    return operation


def _create_display(operation: Operation) -> OperationDisplay:
    """Create a display of the phases of an upgrade, a rollback or a reboot, or of the steps of any other operation."""
    return create_phase_display(time.time) if operation.HasField("rolling") else create_display(time.time)


def check_succeeded(operation: Operation, command: str) -> None:
    """Raise an error if the operation failed or was superseded. `command` is the command that retries it."""
    if operation.state == operations_pb2.OPERATION_STATE_FAILED:
        if (rolling := operation.rolling).error:
            message = f"The {rolling.kind} stopped in phase {get_running_phase(operation)}: {rolling.error}."
            raise FairleadError(message, rolling.next_step)
        raise FairleadError(
            operation.error or "The operation failed.", f"Fix the cause, then run `{command}` to resume."
        )
    if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
        raise Refused(
            "A newer change to this cluster superseded this operation.",
            f"Run `fairlead events --follow` to see the newer change, or `{command}` to apply your change again.",
        )
