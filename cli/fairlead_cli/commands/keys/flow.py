"""The steps that all rotation commands share: following the operation, handling Ctrl-C and printing the result."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import typer
from google.protobuf.message import Message

from fairlead.api.v1 import operations_pb2
from fairlead_cli.client import Client
from fairlead_cli.commands.apply import EXIT_INTERRUPTED
from fairlead_cli.framework.follow import check_succeeded, follow_operation
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.phases import PhaseLineDisplay
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.rolling import is_awaiting_approval
from fairlead_wire.errors import Refused

CALL_TIMEOUT_SECONDS = 90.0
Operation = operations_pb2.Operation


@dataclass(frozen=True)
class RotationFlow:
    """One run of a command that starts or undoes a rotation. `arguments` repeat the command, without the program."""

    context: typer.Context
    cluster: str
    arguments: str
    wait: bool
    output: OutputFormat

    @property
    def program(self) -> str:
        """The command prefix with the global options."""
        return get_global_options(self.context).program

    @property
    def command(self) -> str:
        """The command that attaches to the operation again."""
        return f"{self.program} {self.arguments}"

    def call(self, select_method: Callable[[Client], Any], request: Message) -> Any:
        """Send an idempotent request on a new connection, because a prompt can outlast the previous one."""

        async def send(client: Client) -> Any:
            call = client.call if getattr(request, "validate_only", False) else client.call_again
            return await call(select_method(client), request, CALL_TIMEOUT_SECONDS)

        return run_with_client(self.context, send)

    def follow(self, operation: Operation) -> Operation:
        """Follow an operation until it ends or awaits approval, unless `wait` is off. Raises if it fails."""
        if self.wait and not is_awaiting_approval(operation):
            display = None if self.output is OutputFormat.TABLE else PhaseLineDisplay(time.time, print_err)
            work = partial(follow_operation, operation=operation, progress=display, until=is_awaiting_approval)
            operation = run_with_client(self.context, work)
        if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
            raise Refused(
                "The rotation was undone, or another change superseded its operation.",
                f"Run `{self.program} events --cluster {self.cluster}` to see the newer change.",
            )
        check_succeeded(operation, self.command)
        return operation

    @contextmanager
    def handle_interrupt(self) -> Iterator[None]:
        """Explain after Ctrl-C that the operation is not canceled."""
        try:
            yield
        except KeyboardInterrupt:
            print_err(
                "\nStopped watching. If the operation has started, it continues, and stops only where it needs "
                f"approval. Run `{self.command}` to attach to it again."
            )
            raise typer.Exit(EXIT_INTERRUPTED) from None

    def print_result(self, text: str, **messages: Message | None) -> None:
        """Print `text`, or a JSON or YAML document with the messages."""
        document = {key: None if message is None else to_plain(message) for key, message in messages.items()}
        print_result(self.output, document, lambda: text)
