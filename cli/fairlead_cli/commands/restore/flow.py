"""The steps that the restore commands share: preview, confirm, start and follow."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Any

import typer

from fairlead.api.v1 import operations_pb2, restores_pb2
from fairlead_cli import request_id
from fairlead_cli.client import Client
from fairlead_cli.commands.apply import EXIT_INTERRUPTED
from fairlead_cli.framework.follow import follow_operation
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, print_result
from fairlead_cli.framework.prompts import confirm_by_name
from fairlead_cli.render.console import is_terminal, print_err, print_out
from fairlead_cli.render.phases import PhaseLineDisplay, PhaseTableDisplay
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.progress import OperationDisplay
from fairlead_cli.render.restores import format_completion, format_preview
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.reasons import Reason

# A preview may download a snapshot of 8 GiB and start etcd on it.
CALL_TIMEOUT_SECONDS = 1800.0
RECONNECT_TIMEOUT_SECONDS, RETRY_INTERVAL_SECONDS = 90.0, 1.0

Operation = operations_pb2.Operation
Request = restores_pb2.RestoreSnapshotRequest | restores_pb2.RecoverClusterRequest | restores_pb2.UndoRestoreRequest


@dataclass(frozen=True)
class RestoreFlow:
    """One run of a restore command.

    `method` names the RPC that takes `request`. `command` is the command line that follows the operation again, without
    the program name.
    """

    context: typer.Context
    method: str
    request: Request
    command: str
    yes: str
    dry_run: bool
    wait: bool
    output: OutputFormat

    def run(self) -> None:
        """Show the preview, prompt for confirmation, and start and follow the operation.

        If the operation is already running, only follow it.
        """
        self.request.validate_only = True
        response = run_with_client(self.context, self._send)
        preview = response.preview if response.HasField("preview") else None
        operation = response.operation if response.HasField("operation") else None
        summary = _describe_preview(response)
        if self.dry_run:
            self._print_result(preview, operation, f"{summary}\n\nThis was a dry run. The cluster was not changed.")
            return
        print_err(f"{summary}\n")
        cluster = get_short_name((preview or response.operation).cluster)
        if preview is not None:
            # Prompt outside the event loop, where Ctrl-C can interrupt it.
            confirm_by_name("cluster", cluster, self.yes, "changed", _describe_consent(preview))
        try:
            run_with_client(self.context, lambda client: self._execute(client, preview, response))
        except KeyboardInterrupt:
            print_err(self._describe_interruption(cluster))
            raise typer.Exit(EXIT_INTERRUPTED) from None

    async def _execute(self, client: Client, preview: restores_pb2.RestorePreview | None, response: Any) -> None:
        """Start the previewed operation unless `response` has a running one, and with `wait` follow it to its end."""
        if preview is not None:
            self.request.validate_only, self.request.preview_token = False, preview.token
            self.request.request_id = request_id.allocate_for_mutation()
            response = await self._send(client, is_retried=True)
        operation, aborts = response.operation, getattr(response, "aborts", False)
        if not self.wait:
            message = f"The operation is in progress. To watch it, run `{self._program} {self.command}`."
            self._print_result(preview, operation, message)
            return
        operation = await follow_operation(client, operation, self._create_display())
        if aborts and operation.state == operations_pb2.OPERATION_STATE_FAILED:
            message = f"==> Aborted the operation. Cluster {get_short_name(operation.cluster)} has its previous data."
            self._print_result(preview, operation, message)
            return
        _check_succeeded(operation)
        self._print_result(preview, operation, format_completion(operation, self._program, preview))

    async def _send(self, client: Client, is_retried: bool = False) -> Any:
        """Send the request, and repeat it while the controller waits for control plane nodes to reconnect."""
        method = getattr(client.restores, self.method)
        deadline, has_reported = time.monotonic() + RECONNECT_TIMEOUT_SECONDS, False
        while True:
            try:
                return await (client.call_again if is_retried else client.call)(
                    method, self.request, CALL_TIMEOUT_SECONDS
                )
            except Refused as error:
                if error.reason != Reason.NODE_CONNECTED or time.monotonic() >= deadline:
                    raise
                if not has_reported:
                    print_err(f"{error.message} Waiting for up to a minute.")
                has_reported = True
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    @property
    def _program(self) -> str:
        return get_global_options(self.context).program

    def _create_display(self) -> OperationDisplay:
        """Create the progress display, which writes to stderr if stdout is JSON or YAML."""
        if self.output is not OutputFormat.TABLE:
            return PhaseLineDisplay(time.time, print_err)
        return PhaseTableDisplay() if is_terminal() else PhaseLineDisplay(time.time, print_out)

    def _print_result(
        self, preview: restores_pb2.RestorePreview | None, operation: Operation | None, text: str
    ) -> None:
        document = {
            "preview": None if preview is None else to_plain(preview),
            "operation": None if operation is None else to_plain(operation),
        }
        print_result(self.output, document, lambda: text)

    def _describe_interruption(self, cluster: str) -> str:
        """Return the message after Ctrl-C, which explains how to follow or undo the operation."""
        is_undo = isinstance(self.request, restores_pb2.UndoRestoreRequest)
        undo = "" if is_undo else f", or `{self._program} snapshot undo {cluster}` to undo it"
        return (
            "\nStopped watching. If the operation has started, it continues in the background. Run "
            f"`{self._program} {self.command}` to resume watching{undo}."
        )


def _describe_preview(response: Any) -> str:
    """Return the description of the command's effects."""
    if not response.HasField("preview"):
        return f"This operation is already in progress on cluster {get_short_name(response.operation.cluster)}."
    if not getattr(response, "aborts", False):
        return format_preview(response.preview, time.time())
    noun = "recovery" if response.operation.kind == operations_pb2.OPERATION_KIND_RECOVER else "restore"
    return (
        f"This will abort the {noun} of cluster {get_short_name(response.preview.cluster)}. The etcd data has not been "
        "replaced yet, so the control plane restarts with its current data."
    )


def _describe_consent(preview: restores_pb2.RestorePreview) -> str:
    """Return the end of the confirmation prompt."""
    if preview.from_version == preview.to_version:
        return "to confirm"
    return f"to restore the data and return to Kubernetes {preview.to_version} and revision {preview.spec_revision}"


def _check_succeeded(operation: Operation) -> None:
    """Raise an error if a restore or recovery failed or was superseded."""
    events_command = f"`fairlead events --cluster {get_short_name(operation.cluster)}`"
    if operation.state == operations_pb2.OPERATION_STATE_FAILED:
        raise FairleadError(operation.error or "The operation failed.", f"Run {events_command} for details.")
    if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
        raise Refused("A newer change to this cluster superseded this operation.", f"Run {events_command} to see it.")
