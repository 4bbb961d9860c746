"""`fairlead node replace`: replaces a node in its cluster with another server."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2, operations_pb2
from fairlead_cli.commands.install import PasswordOption, SkipCheckOption, SshConfigOption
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
from fairlead_cli.commands.node.volume_moves import VolumeMoves, omit_claims
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_config
from fairlead_cli.framework.operation import OperationRun, follow_operation, format_command, handle_interrupt
from fairlead_cli.framework.options import DryRunFlag, YesOption, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.kubeconfigs.kubeconfig_file import (
    build_node_context_name,
    get_default_path,
    get_servers,
    read_kubeconfig,
)
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.image_origin import build_image_origin
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name, to_epoch_seconds
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.reasons import Reason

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
    move_volumes: Annotated[
        bool,
        typer.Option("--move-volumes/--no-move-volumes", help="Move a running node's local volumes to the new node."),
    ] = True,
    hand_over: Annotated[
        bool | None,
        typer.Option(
            "--handover/--no-handover",
            help="If the node runs the controller, move the controller to another node over SSH. Default: on.",
        ),
    ] = None,
    host: Annotated[
        str | None,
        typer.Option(
            metavar="[USER@]HOST",
            help="For a handover: SSH destination of the old node. Default: that of `fairlead install`, or its name.",
        ),
    ] = None,
    controller_host: Annotated[
        str,
        typer.Option(
            metavar="[USER@]HOST",
            help="For a handover: SSH destination of the controller's new node. Default: its name, with the same user.",
        ),
    ] = "",
    skip_checks: SkipCheckOption = None,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    yes: YesOption = "",
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the replacement to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
    dry_run: DryRunFlag = False,
) -> None:
    """Replace a node in its cluster with another node.

    For a control plane node, this also replaces its etcd member while the cluster keeps running. If the old node is
    running, it is drained and removed from the fleet. If it has failed, it is forgotten (force-removed).

    If `controlPlane.nodes` lists the old node, the command updates that list in the cluster and in your spec file.

    The command first moves a running node's local volumes, and the controller if the node runs it.
    The preview lists the data that stays on the old server.

    Ctrl-C stops watching the progress but does not cancel the replacement. Run the same command to resume watching.
    """
    run = OperationRun(context, output=output)
    retry_command = format_command(context)
    request = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}", successor=f"nodes/{successor}" if successor else "")
    with ExitStack() as stack:
        handover = None
        if hand_over is not False:
            from fairlead_cli.commands.node.handover import Handover  # slow to import
            from fairlead_cli.install.access import FleetAccess

            selected = contexts.find(get_global_options(context).context)
            ssh = build_image_origin(host, ssh_config, password_file, None, None)
            handover = Handover(
                stack, FleetAccess(retry_command, skip_checks or (), "", selected), ssh, controller_host
            )
            handover.resume(name, dry_run)
        preview = _request_preview(run, request, move_volumes)
        moves = VolumeMoves(run, preview.node)
        first_steps = moves.prepare(preview) if move_volumes else []
        if handover:
            first_steps += handover.prepare(preview, is_requested=bool(hand_over))
        _confirm(run, preview, first_steps, moves.claims, handover is not None, yes, dry_run)
        with handle_interrupt(retry_command):
            moves.move()
            if handover and preview.runs_controller:
                handover.run()
            request.id = preview.node.id
            request.successor = preview.successor
            request.validate_only = False
            response, lines = run_with_client(
                context,
                lambda client: _replace_node(client, name, request, file, wait, run.program, retry_command, output),
            )
            lines += handover.finish() if handover else ()
            if wait:
                if move_volumes:
                    moves.confirm(response.operation.cluster)
                lines += _advise_on_kubeconfig(get_short_name(response.operation.cluster), name, run.program)
    print_result(output, to_plain(response), lambda: "\n".join((*lines, *describe_leftovers(name, response.impact))))


def _request_preview(
    run: OperationRun, request: nodes_pb2.ReplaceNodeRequest, may_move: bool
) -> nodes_pb2.ReplaceNodeResponse:
    """Return the preview. With `may_move`, first wait for any volume move that blocks the replacement."""
    request.validate_only = True
    try:
        preview: nodes_pb2.ReplaceNodeResponse = run.call(lambda client: client.nodes.ReplaceNode, request)
    except Refused as error:
        if not may_move or error.reason != Reason.OPERATION_IN_PROGRESS:
            raise
        node = run.call(lambda client: client.nodes.GetNode, nodes_pb2.GetNodeRequest(name=request.name)).node
        with handle_interrupt(format_command(run.context)):
            VolumeMoves(run, node).follow_running()
        return _request_preview(run, request, may_move=False)
    return preview


def _confirm(
    run: OperationRun,
    preview: nodes_pb2.ReplaceNodeResponse,
    first_steps: Sequence[str],
    moved_claims: Collection[str],
    is_handover: bool,
    yes: str,
    dry_run: bool,
) -> None:
    """Show the preview, and exit or prompt. The prompt is outside the event loop, where Ctrl-C can interrupt it."""
    name = get_short_name(preview.node.name)
    consequences = list_consequences([*first_steps, *preview.consequences], preview.impact)
    summary = [f"This will replace node {name}:", *consequences]
    impact = omit_claims(preview.impact, moved_claims)
    advice = suggest_volume_commands(preview.node, impact, run.program)
    if advice and preview.node.state == nodes_pb2.NODE_STATE_REACHABLE:
        advice.append("To move them with this command, omit --no-move-volumes.")
    if preview.runs_controller and not is_handover:
        advice.append(f"The controller keeps running on the server of {name}. To move it, omit --no-handover.")
    if dry_run:
        document = {**to_plain(preview), "first_steps": first_steps}
        exit_with_preview(run.output, document, *summary, *impact.warnings, *advice)
    confirm_node_removal(name, yes, "replaced", summary, impact, advice)


async def _replace_node(
    client: Client,
    name: str,
    request: nodes_pb2.ReplaceNodeRequest,
    file: Path,
    wait: bool,
    program: str,
    retry_command: str,
    output: OutputFormat,
) -> tuple[nodes_pb2.ReplaceNodeResponse, list[str]]:
    """Request a node's replacement and, with `wait`, follow it to the end. Return the response and a summary."""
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
    return response, lines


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


def _advise_on_kubeconfig(cluster: str, node: str, program: str) -> list[str]:
    """Return a closing line if kubectl can still send its requests to the old node."""
    with suppress(FairleadError):  # The replacement has started, so the command has not failed.
        if build_node_context_name(f"fairlead-{cluster}", node) in get_servers(read_kubeconfig(get_default_path())):
            return [f"Your kubeconfig still uses {node}. To update it, run `{program} kubeconfig {cluster} --merge`."]
    return []


def _check_replaced(operation: operations_pb2.Operation, name: str, command: str) -> None:
    """Raise an error if the operation that replaces a node failed or was superseded by a newer change."""
    if operation.state == operations_pb2.OPERATION_STATE_FAILED:
        raise FairleadError(f"{operation.error.rstrip('.')}.", f"Fix the cause, then run `{command}` again.")
    if operation.state == operations_pb2.OPERATION_STATE_SUPERSEDED:
        raise Refused(
            f"A newer change canceled the replacement of node {name}.",
            "Run `fairlead cluster events` to see that change.",
        )
