"""The steps that the commands for long operations share: request, follow, handle Ctrl-C, and print the result.

The controller runs the operation, and the CLI only watches it. Ctrl-C or a lost connection therefore cancels nothing.
The watch ends when the operation has succeeded, has failed, was superseded by a newer change, or needs approval. Each
update has the operation's whole state, so the watch can resume after a restart of the controller.

A response can be lost after the controller has accepted the request. A request that changes something therefore has an
ID, which makes it safe to repeat. Each step opens its own connection and event loop. A prompt between two steps can
then take any time, and Ctrl-C can interrupt it.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, cast

import typer
from google.protobuf.message import Message

from fairlead.api.v1 import operations_pb2
from fairlead.client.connection import NODE_CALL_SECONDS
from fairlead_cli.connection import request_id
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import BARE_YES, add_global_options, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, choose_writer, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.phases import PhaseLineDisplay, create_phase_display, format_pause
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.progress import OperationDisplay, OperationLineDisplay, create_display
from fairlead_cli.render.rollouts.reboots import RebootDisplay
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.display.log_excerpts import indent_excerpt
from fairlead_wire.display.rolling import get_running_phase, is_awaiting_approval
from fairlead_wire.errors import FairleadError, Refused

Operation = operations_pb2.Operation
EXIT_INTERRUPTED = 130
REQUEST_TIMEOUT_SECONDS = NODE_CALL_SECONDS
_NOT_REPEATED = ("pin", "wait", "no_wait")
"""A pin is valid only once, and a user repeats a command to wait for it."""


@dataclass(frozen=True)
class OperationRun:
    """One run of a command. Each step connects again, because a prompt can outlast a connection."""

    context: typer.Context
    wait: bool = True
    output: OutputFormat = OutputFormat.TABLE

    @property
    def program(self) -> str:
        """The command prefix with the global options."""
        return get_global_options(self.context).program

    @property
    def write(self) -> Callable[[str], None]:
        """Prints a line of progress, and keeps JSON or YAML on stdout valid."""
        return choose_writer(self.output)

    def format_watch_command(self, cluster: str) -> str:
        """Return the command that follows a cluster's operation, and never starts another one."""
        return f"{self.program} rollout status {get_short_name(cluster)} --wait"

    def call(
        self, select_method: Callable[[Client], Any], request: Any, timeout: float = REQUEST_TIMEOUT_SECONDS
    ) -> Any:
        """Send a request. One with a request ID gets a new ID, and is repeated if the response is lost."""
        is_change = hasattr(request, "request_id") and not getattr(request, "validate_only", False)
        if is_change:
            request.request_id = request_id.allocate_for_mutation()
            return run_with_client(
                self.context, lambda client: client.call_again(select_method(client), request, timeout)
            )
        return run_with_client(self.context, lambda client: client.call(select_method(client), request, timeout))

    def follow(self, operation: Operation, may_fail: bool = False) -> Operation:
        """Follow an operation until it ends or needs approval, unless `wait` is off. Raises if it does not succeed."""
        if self.wait and not needs_approval(operation):
            display = self._create_display(operation)
            operation = run_with_client(
                self.context, lambda client: follow_operation(client, operation, display, needs_approval)
            )
        if not (may_fail and operation.state == operations_pb2.OPERATION_STATE_FAILED):
            with add_global_options(self.context):
                check_succeeded(operation, format_command(self.context))
        return operation

    def describe(self, operation: Operation, success: str) -> str:
        """Return `success`, or else how an unfinished operation continues."""
        if needs_approval(operation):
            return format_pause(operation)
        if operation.state == operations_pb2.OPERATION_STATE_RUNNING:
            return f"The operation is in progress. To watch it, run `{self.format_watch_command(operation.cluster)}`."
        return success

    def print_result(self, text: str, **messages: Message | None) -> None:
        """Print `text`, or a JSON or YAML document with the messages."""
        document = {key: None if message is None else to_plain(message) for key, message in messages.items()}
        print_result(self.output, document, lambda: text)

    def _create_display(self, operation: Operation) -> OperationDisplay:
        if operation.kind == operations_pb2.OPERATION_KIND_REBOOT:
            return RebootDisplay(time.time, self.write)
        if self.output is OutputFormat.TABLE:
            return _create_display(operation)
        if operation.phases:
            return PhaseLineDisplay(time.time, print_err)
        return OperationLineDisplay(time.time, print_err)


def needs_approval(operation: Operation) -> bool:
    """Return whether an operation awaits approval, and has applied all changes that do not need it."""
    return is_awaiting_approval(operation) and not operation.rolling.has_pending_changes


@contextmanager
def handle_interrupt(watch_command: str, cancel_command: str = "", note: str = "") -> Iterator[None]:
    """Explain after Ctrl-C that the operation is not canceled, add the `note`, and exit."""
    try:
        yield
    except KeyboardInterrupt:
        cancel = f", or `{cancel_command}` to cancel it" if cancel_command else ""
        print_err(
            "\nStopped watching. If the operation has started, it continues in the background. Run "
            f"`{watch_command}` to resume watching{cancel}.{note and f' {note}'}"
        )
        raise typer.Exit(EXIT_INTERRUPTED) from None


def format_command(context: typer.Context) -> str:
    """Return the command line that repeats the running command, with the values in `context.params`."""
    words = list[str]()
    level = context
    while level.parent is not None:
        words = [level.info_name or "", *words]
        level = cast(typer.Context, level.parent)
    return f"{get_global_options(context).program} {shlex.join([*words, *list_arguments(context)])}"


def list_arguments(context: typer.Context) -> list[str]:
    """Return the running command's arguments and options, except those that have their default values."""
    words = []
    for parameter in context.command.params:
        value = context.params.get(parameter.name or "")
        if parameter.name in _NOT_REPEATED or not parameter.expose_value or value in (None, "", parameter.default):
            continue
        if value == BARE_YES:
            words.append("-y")
            continue
        spellings = parameter.secondary_opts if value is False else parameter.opts
        option = ["-f" if "-f" in spellings else spellings[0]] if parameter.param_type_name == "option" else []
        for item in value if isinstance(value, list | tuple) else [value]:
            words += option if isinstance(item, bool) else [*option, str(item)]
    return words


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
    """Create a display of an operation's phases, or else of its steps."""
    return create_phase_display(time.time) if operation.phases else create_display(time.time)


def check_succeeded(operation: Operation, command: str) -> None:
    """Raise an error if the operation failed or was superseded. `command` is the command that retries it."""
    # To repeat any other request could start a second restore, reboot or rotation.
    is_repeatable = operation.kind in (operations_pb2.OPERATION_KIND_APPLY, operations_pb2.OPERATION_KIND_DELETE)
    events = f"Run `fairlead cluster events --cluster {get_short_name(operation.cluster)}`"
    if operation.state == operations_pb2.OPERATION_STATE_FAILED:
        if (rolling := operation.rolling).error:
            message = f"The {rolling.kind} stopped in phase {get_running_phase(operation)}: {rolling.error}."
            raise FairleadError(message, rolling.next_step)
        if operation.undo.operation:
            raise FairleadError(
                f"The update failed: {indent_excerpt(operation.error)}",
                f"The controller returns the cluster to revision {operation.undo.revision}. Follow that with "
                f"`fairlead rollout status {get_short_name(operation.cluster)} --wait`.",
            )
        raise FairleadError(
            indent_excerpt(operation.error) or "The operation failed.",
            f"Fix the cause, then run `{command}` to resume." if is_repeatable else f"{events} for details.",
        )
    if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
        repeat = f", or `{command}` to apply your change again" if is_repeatable else ""
        raise Refused(
            "A newer change to this cluster superseded this operation.",
            f"{events} to see the newer change{repeat}.",
        )
