"""`fairlead node remove`: removes a running node from its cluster and from the fleet."""

from __future__ import annotations

import time
from collections.abc import Iterator
from types import TracebackType
from typing import Annotated

import typer

from fairlead.api.v1 import events_pb2, nodes_pb2, operations_pb2
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.node.drain import DrainTimeoutOption
from fairlead_cli.commands.node.impact import (
    CALL_TIMEOUT_SECONDS,
    NODE_FORGOTTEN_EVENT,
    choose_display,
    confirm_node_removal,
    describe_leftovers,
    find_departure_event,
    list_consequences,
    suggest_volume_commands,
)
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework.operation import follow_operation, format_command, handle_interrupt
from fairlead_cli.framework.options import DryRunFlag, YesOption, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.render.console import colorize
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.progress import Operation, OperationDisplay
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import FairleadError, Refused

EXAMPLES = format_examples(
    "fairlead node remove web-3                      # show the impact and prompt for confirmation",
    "fairlead node remove web-3 --yes web-3          # skip the confirmation prompt",
    "fairlead node remove web-3 --drain-timeout 30m  # allow 30 minutes for the drain",
    "fairlead node remove web-3 --no-drain           # stop its pods, ignoring PodDisruptionBudgets",
)


def remove(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="Node name.")],
    yes: YesOption = "",
    deadline: DrainTimeoutOption = "5m",
    no_drain: Annotated[bool, typer.Option("--no-drain", help="Do not drain the node first.")] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the removal to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
    dry_run: DryRunFlag = False,
) -> None:
    """Drain a node and remove it from its cluster and the fleet.

    Use this command to decommission a running server and uninstall its Kubernetes components. If the server has failed
    permanently, use `fairlead node forget` instead.

    Before you confirm, the command lists the volumes and etcd snapshots that will stay on the server. It also lists the
    pods that cannot be rescheduled.

    If the drain exceeds --drain-timeout, the command reports what blocks it. The removal resumes once you fix
    the cause. To cancel the removal during the drain, run `fairlead node uncordon`. Ctrl-C stops watching the progress
    but does not cancel the removal.

    A node that becomes unreachable during its removal is forgotten (force-removed) after 60 seconds.
    """
    request = nodes_pb2.RemoveNodeRequest(
        name=f"nodes/{name}", no_drain=no_drain, drain_seconds=parse_duration(deadline)
    )
    request.validate_only = True
    preview = run_with_client(
        context, lambda client: client.call(client.nodes.RemoveNode, request, CALL_TIMEOUT_SECONDS)
    )
    summary = [f"This will remove node {name}:", *list_consequences(preview.consequences, preview.impact)]
    advice = suggest_volume_commands(preview.node, preview.impact, get_global_options(context).program)
    if dry_run:
        exit_with_preview(output, to_plain(preview), *summary, *preview.impact.warnings, *advice)
    # Prompt outside the event loop, where Ctrl-C can interrupt it.
    confirm_node_removal(name, yes, "removed", summary, preview.impact, advice)
    request.id = preview.node.id
    request.validate_only = False
    request.allow_unreachable = True
    program = get_global_options(context).program
    retry_command = format_command(context)
    with handle_interrupt(retry_command, f"{program} node uncordon {name}"):
        run_with_client(context, lambda client: _remove_node(client, name, request, wait, retry_command, output))


async def _remove_node(
    client: Client,
    name: str,
    request: nodes_pb2.RemoveNodeRequest,
    wait: bool,
    retry_command: str,
    output: OutputFormat,
) -> None:
    """Request a node's removal and, with `wait`, follow it until the node has left the fleet."""
    started = time.monotonic()
    # The first response has the complete list: the pods are gone by the time of a later one.
    accepted = response = await client.call(client.nodes.RemoveNode, request, CALL_TIMEOUT_SECONDS)
    if response.HasField("operation") and not wait:
        lines = [f"The removal is in progress. To watch it, run `{retry_command}`."]
        print_result(
            output, to_plain(accepted), lambda: "\n".join((*lines, *describe_leftovers(name, accepted.impact)))
        )
        return
    while response.HasField("operation"):
        node_display = SingleNodeDisplay(name, choose_display(output))
        operation = await follow_operation(client, response.operation, node_display, node_display.is_finished)
        accepted.operation.CopyFrom(operation)
        node = next((node for node in await list_nodes(client) if node.id == request.id), None)
        if node is None:
            break
        if not node.leaving:
            raise Refused(
                f"Node {name} was not removed: a user canceled the removal.",
                f"Run `{retry_command}` to start the removal again.",
            )
        if operation.state == operations_pb2.OPERATION_STATE_FAILED:
            raise FairleadError(f"{operation.error.rstrip('.')}.", f"Run `{retry_command}` to resume watching.")
        response = await client.call(client.nodes.RemoveNode, request, CALL_TIMEOUT_SECONDS)
    headline = colorize(f"==> Removed node {name} in {format_duration(time.monotonic() - started)}.", "green")
    departure = await find_departure_event(client, name) if accepted.HasField("operation") else events_pb2.Event()
    lines = [headline, *_describe_server(departure), *describe_leftovers(name, accepted.impact)]
    print_result(output, to_plain(accepted), lambda: "\n".join(lines))


def _describe_server(departure: events_pb2.Event) -> Iterator[str]:
    """Yield what the removal left on the server, and how to delete it."""
    if departure.message:
        yield departure.message
    if departure.kind == NODE_FORGOTTEN_EVENT:
        return
    yield "The agent is still running. To remove it, run `fairlead fleet uninstall [USER@]HOST`."
    yield "For a server without SSH, see docs/reference/manual-installation.md#uninstall-manually."


class SingleNodeDisplay:
    """A progress display that shows only one node's steps of a cluster operation."""

    def __init__(self, node: str, display: OperationDisplay) -> None:
        self._node = node
        self._display = display

    def is_finished(self, operation: Operation) -> bool:
        """Return whether the operation has no steps left for this node."""
        return all(step.node != self._node for step in operation.steps)

    def show(self, operation: Operation) -> None:
        """Show the operation with only this node's steps."""
        filtered = Operation()
        filtered.CopyFrom(operation)
        del filtered.steps[:]
        filtered.steps.extend(step for step in operation.steps if step.node == self._node)
        self._display.show(filtered)

    def __enter__(self) -> SingleNodeDisplay:
        self._display.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._display.__exit__(kind, error, trace)
