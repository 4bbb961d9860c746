"""`fairlead node reboot`: drains, reboots and uncordons nodes in waves."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Annotated, Any

import typer

from fairlead.api.v1 import operations_pb2, reboots_pb2
from fairlead_cli import request_id
from fairlead_cli.client import Client
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.node.drain import EXIT_INTERRUPTED
from fairlead_cli.framework.follow import follow_operation
from fairlead_cli.framework.options import format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import confirm_by_name, run_prompt
from fairlead_cli.lookup import list_nodes
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.rollouts.reboots import RebootDisplay, format_node_count, format_preview
from fairlead_wire.display.formatting import format_duration, get_short_name
from fairlead_wire.errors import FairleadError, Invalid, Overdue, Refused, Unreachable
from fairlead_wire.reasons import Reason

CALL_TIMEOUT_SECONDS = 90.0
RETURN_TIMEOUT_SECONDS, POLL_INTERVAL_SECONDS = 20 * 60.0, 2.0
"""How long the command waits for free nodes to return, and how often it checks."""
Operation = operations_pb2.Operation
Preview = reboots_pb2.RebootPreview

EXAMPLES = format_examples(
    "fairlead node reboot web-2",
    "fairlead node reboot --cluster prod --dry-run            # show the waves and evictions",
    "fairlead node reboot --cluster prod --if-required --yes  # after OS updates",
    "fairlead node reboot --cluster prod --cancel",
)


def reboot(
    context: typer.Context,
    names: Annotated[list[str] | None, typer.Argument(metavar="NODE", help="Node names.")] = None,
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Reboot all nodes of this cluster.")
    ] = "",
    if_required: Annotated[
        bool, typer.Option("--if-required", help="Reboot only the servers that have /run/reboot-required.")
    ] = False,
    no_drain: Annotated[bool, typer.Option("--no-drain", help="Reboot without evicting pods first.")] = False,
    drain_timeout: Annotated[
        str, typer.Option("--drain-timeout", metavar="TIME", help="Timeout for draining each node, such as 90s or 1h.")
    ] = "5m",
    allow_outage: Annotated[
        bool, typer.Option("--allow-outage", help="Accept an API outage with one or two control plane nodes.")
    ] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Cancel the reboot of --cluster and uncordon its nodes.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Skip the confirmation prompt.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the effects without rebooting.")] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until all nodes are back in service.")] = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Drain, reboot and uncordon nodes in waves.

    Control plane nodes reboot first, one at a time and only while etcd keeps quorum. Workers follow in waves of
    `maxUnavailable`. A node is uncordoned when its components are healthy, unless it was cordoned before. Free nodes
    reboot all at once. Each server's node policy must set "reboot" to true.

    A failure stops the reboot. Fix the cause and run `fairlead rollout resume`, or use --cancel.

    Ctrl-C stops watching the progress but does not cancel the reboot.
    """
    flow = _RebootFlow(context, wait, output)
    if cancel:
        if names or not cluster or dry_run:
            raise Invalid("--cancel requires --cluster, and accepts no node names or --dry-run.", _CANCEL_USAGE)
        flow.cancel(cluster)
        return
    if bool(names) == bool(cluster):
        raise Invalid("Specify either node names or --cluster.", "Run `fairlead node ls` to list the nodes.")
    request = reboots_pb2.RebootNodesRequest(
        names=[f"nodes/{name}" for name in names or ()],
        cluster=cluster and f"clusters/{cluster}",
        if_required=if_required,
        skip_drain=no_drain,
        drain_seconds=parse_duration(drain_timeout),
        allow_outage=allow_outage,
    )
    flow.reboot(request, yes, dry_run)


_CANCEL_USAGE = "Run `fairlead node reboot --cluster CLUSTER --cancel`."


@dataclass(frozen=True)
class _RebootFlow:
    """One run of the command."""

    context: typer.Context
    wait: bool
    output: OutputFormat

    def reboot(self, request: reboots_pb2.RebootNodesRequest, yes: bool, dry_run: bool) -> None:
        """Show the preview, prompt for confirmation, and start and follow the reboot, unless it is already running."""
        request.validate_only = True
        response = run_with_client(
            self.context, lambda client: client.call(client.reboots.RebootNodes, request, CALL_TIMEOUT_SECONDS)
        )
        preview, running = response.preview, response.operation
        if response.HasField("operation"):
            summary = f"A reboot of these nodes is already in progress in cluster {get_short_name(running.cluster)}."
            if dry_run:
                self._print_result(None, running, summary)
                return
            print_err(summary)
            self._run(running.cluster, lambda client: self._follow(client, None, running, "The reboot is complete."))
        elif dry_run or not preview.nodes:
            note = "\n\nThis was a dry run. Nothing was rebooted." if preview.nodes else ""
            self._print_result(preview, None, format_preview(preview) + note)
        else:
            print_err(f"{format_preview(preview)}\n")
            if not yes:
                _confirm(preview, request)
            self._run(preview.cluster, lambda client: self._start(client, request, preview))

    def cancel(self, cluster: str) -> None:
        """Cancel a cluster's reboot, and follow the return of its current wave."""
        request = reboots_pb2.CancelRebootRequest(cluster=f"clusters/{cluster}")

        async def work(client: Client) -> None:
            request.request_id = request_id.allocate_for_mutation()
            response = await client.call_again(client.reboots.CancelReboot, request, CALL_TIMEOUT_SECONDS)
            await self._follow(client, None, response.operation, f"Canceled the reboot of cluster {cluster}.")

        self._run("", work)

    def _run(self, cluster: str, work: Callable[[Client], Coroutine[Any, Any, None]]) -> None:
        """Run `work`. After Ctrl-C, explain how to cancel the reboot of `cluster`, unless that is empty."""
        try:
            run_with_client(self.context, work)
        except KeyboardInterrupt:
            command = f"{self._program} node reboot --cluster {get_short_name(cluster)} --cancel"
            print_err(
                "\nStopped watching. If the operation has started, it continues in the background. To watch it, run "
                f"`{self._program} status --watch`." + (f" To cancel it, run `{command}`." if cluster else "")
            )
            raise typer.Exit(EXIT_INTERRUPTED) from None

    async def _start(self, client: Client, request: reboots_pb2.RebootNodesRequest, preview: Preview) -> None:
        request.validate_only, request.preview_token = False, preview.token
        request.request_id = request_id.allocate_for_mutation()
        response = await client.call_again(client.reboots.RebootNodes, request, CALL_TIMEOUT_SECONDS)
        result = f"Rebooted {format_node_count(len(preview.nodes))}."
        if response.HasField("operation"):
            await self._follow(client, preview, response.operation, result)
        elif self.wait:
            await _wait_for_new_boots(client, preview, self._write)
            self._print_result(preview, None, f"==> {result}")
        else:
            self._print_result(preview, None, f"Requested the reboot. To check it, run `{self._program} node ls`.")

    async def _follow(self, client: Client, preview: Preview | None, operation: Operation, result: str) -> None:
        """Follow an operation to its end unless `wait` is off, and print the result. Raises if it does not succeed."""
        if not self.wait:
            message = f"The operation is in progress. To watch it, run `{self._program} status --watch`."
            self._print_result(preview, operation, message)
            return
        operation = await follow_operation(client, operation, RebootDisplay(time.time, self._write))
        events = f"Run `{self._program} events --cluster {get_short_name(operation.cluster)}` for details."
        if operation.state == operations_pb2.OPERATION_STATE_FAILED:
            raise FairleadError(f"{operation.error[:1].upper()}{operation.error[1:].rstrip('.')}.", events)
        if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
            raise Refused("The reboot was canceled, or superseded by another operation.", events)
        self._print_result(preview, operation, f"==> {result}")

    @property
    def _program(self) -> str:
        return get_global_options(self.context).program

    @property
    def _write(self) -> Callable[[str], None]:
        return print_out if self.output is OutputFormat.TABLE else print_err

    def _print_result(self, preview: Preview | None, operation: Operation | None, text: str) -> None:
        document = {
            "preview": None if preview is None else to_plain(preview),
            "operation": None if operation is None else to_plain(operation),
        }
        print_result(self.output, document, lambda: text)


def _confirm(preview: Preview, request: reboots_pb2.RebootNodesRequest) -> None:
    """Prompt for confirmation. To accept an API outage, the user types the cluster name. Raises `Invalid`."""
    hint = "Add `--yes` to confirm without a prompt."
    if preview.outage and not request.allow_outage:
        try:
            confirm_by_name("cluster", get_short_name(preview.cluster), "", "rebooted", "to accept the API outage")
        except Invalid as error:
            raise Invalid(error.message, hint.replace("--yes", "--yes --allow-outage")) from None
        request.allow_outage = True
    elif not run_prompt(lambda: typer.confirm(f"Reboot {format_node_count(len(preview.nodes))}?", err=True), False):
        raise Invalid("The reboot was not confirmed. Nothing was rebooted.", hint)


async def _wait_for_new_boots(client: Client, preview: Preview, write: Callable[[str], None]) -> None:
    """Wait until each free node has reported another boot. Raises `Overdue`."""
    deadline, waiting = time.monotonic() + RETURN_TIMEOUT_SECONDS, ""
    while True:
        try:
            boots = {node.name: node.boot_id for node in await list_nodes(client, "")}
        except Unreachable:  # the controller is restarting or failing over
            if time.monotonic() >= deadline:
                raise
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            continue
        names = ", ".join(get_short_name(node.name) for node in preview.nodes if boots.get(node.name) == node.boot_id)
        if not names:
            return
        if names != waiting:
            write(f"Waiting for {names} to reboot.")
        if time.monotonic() >= deadline:
            raise Overdue(
                f"{names} did not return from the reboot within {format_duration(RETURN_TIMEOUT_SECONDS)}.",
                "Check the server's console.",
                reason=Reason.NODE_OVERDUE,
            )
        waiting = names
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
