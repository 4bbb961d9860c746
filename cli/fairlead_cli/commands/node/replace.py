"""`fairlead node replace`: replaces a node in its cluster with another server."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2, operations_pb2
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
from fairlead_cli.connection.lookup import get_config
from fairlead_cli.framework.operation import follow_operation, format_command, handle_interrupt
from fairlead_cli.framework.options import DryRunFlag, YesOption, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name, to_epoch_seconds
from fairlead_wire.errors import FairleadError, Refused

EXAMPLES = format_examples(
    "fairlead node replace web-2                        # use an unassigned node or a worker",
    "fairlead node replace web-2 --with web-4           # use node web-4",
    "fairlead node replace web-2 --yes web-2 --no-wait  # do not prompt or wait",
)


def replace(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="Node to replace. It can be running or failed.")],
    successor: Annotated[
        str,
        typer.Option(
            "--with",
            metavar="NODE",
            help="Node that takes over. Default: Fairlead chooses a node that is not in any cluster, or promotes "
            "a worker to replace a control plane node.",
        ),
    ] = "",
    file: Annotated[
        Path,
        typer.Option(
            "--file", "-f", metavar="FILE", help="Spec in which to update `controlPlane.nodes`, if it is set."
        ),
    ] = Path("cluster.yaml"),
    yes: YesOption = "",
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the replacement to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
    dry_run: DryRunFlag = False,
) -> None:
    """Replace a node in its cluster with another node.

    For a control plane node, this also replaces its etcd member while the cluster keeps running. If the old node is
    running, it is drained and removed from the fleet. If it has failed, it is forgotten (force-removed).

    If `controlPlane.nodes` lists the old node, the command updates that list in the cluster and in your spec file.

    Before you confirm, the command lists the volumes and etcd snapshots that will stay on the old server. They are not
    copied to the new server.

    Ctrl-C stops watching the progress but does not cancel the replacement. Run the same command to resume watching.
    """
    request = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}", successor=f"nodes/{successor}" if successor else "")
    request.validate_only = True
    preview = run_with_client(
        context, lambda client: client.call(client.nodes.ReplaceNode, request, CALL_TIMEOUT_SECONDS)
    )
    summary = [f"This will replace node {name}:", *list_consequences(preview.consequences, preview.impact)]
    advice = suggest_volume_commands(preview.node, preview.impact, get_global_options(context).program)
    if dry_run:
        exit_with_preview(output, to_plain(preview), *summary, *preview.impact.warnings, *advice)
    # Prompt outside the event loop, where Ctrl-C can interrupt it.
    confirm_node_removal(name, yes, "replaced", summary, preview.impact, advice)
    request.id = preview.node.id
    request.successor = preview.successor
    request.validate_only = False
    program = get_global_options(context).program
    retry_command = format_command(context)
    with handle_interrupt(retry_command):
        run_with_client(
            context, lambda client: _replace_node(client, name, request, file, wait, program, retry_command, output)
        )


async def _replace_node(
    client: Client,
    name: str,
    request: nodes_pb2.ReplaceNodeRequest,
    file: Path,
    wait: bool,
    program: str,
    retry_command: str,
    output: OutputFormat,
) -> None:
    """Request a node's replacement and, with `wait`, follow it to the end."""
    response = await client.call(client.nodes.ReplaceNode, request, CALL_TIMEOUT_SECONDS)
    successor = get_short_name(response.successor)
    await _update_spec_file(client, get_short_name(response.operation.cluster), name, successor, file)
    lines = [f"Replacing node {name} with {successor}. To watch the progress, run `{program} status --watch`."]
    if wait:
        response.operation.CopyFrom(await follow_operation(client, response.operation, choose_display(output)))
        _check_replaced(response.operation, name, retry_command)
        lines = [colorize(f"==> Replaced node {name} with {successor}.", "green")]
        departure = await find_departure_event(client, name)
        if departure.kind == NODE_FORGOTTEN_EVENT and to_epoch_seconds(departure.time) >= to_epoch_seconds(
            response.operation.create_time
        ):
            lines.append(departure.message)
    print_result(output, to_plain(response), lambda: "\n".join((*lines, *describe_leftovers(name, response.impact))))


async def _update_spec_file(client: Client, cluster: str, old: str, new: str, file: Path) -> None:
    """Repeat the controller's change of `controlPlane.nodes` in the user's spec, so that the next apply keeps it."""
    try:
        names = (await get_config(client, cluster)).control_plane.nodes
    except FairleadError as error:  # The replacement has started, so the command has not failed.
        print_err(f"Cannot read the cluster's spec. {error.message}")
        print_err(f"If `controlPlane.nodes` in {file} lists {old}, change it to {new}.")
        return
    if new not in names:
        return
    from fairlead_cli.update.spec_file import write_control_plane_node  # slow to import

    if write_control_plane_node(file, cluster, old, new, names):
        print_err(f"{file} now lists {new} in `controlPlane.nodes`. Update other copies of the spec too.")
    else:
        print_err(f"Before the next `apply`, replace {old} with {new} in `controlPlane.nodes` of your spec file.")


def _check_replaced(operation: operations_pb2.Operation, name: str, command: str) -> None:
    """Raise an error if the operation that replaces a node failed or was superseded by a newer change."""
    if operation.state == operations_pb2.OPERATION_STATE_FAILED:
        raise FairleadError(f"{operation.error.rstrip('.')}.", f"Fix the cause, then run `{command}` again.")
    if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
        raise Refused(
            f"A newer change canceled the replacement of node {name}.",
            "Run `fairlead cluster events` to see that change.",
        )
