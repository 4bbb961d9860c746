"""`fairlead node reboot`: drains, reboots and uncordons nodes in waves."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Annotated

import typer

from fairlead.api.v1 import reboots_pb2
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework.cluster_argument import find_cluster_to_change, find_only_cluster
from fairlead_cli.framework.operation import OperationRun, handle_interrupt
from fairlead_cli.framework.options import YesFlag, format_examples, is_specified, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption
from fairlead_cli.framework.prompts import confirm_by_name, require_consent
from fairlead_cli.render.console import print_err
from fairlead_cli.render.rollouts.reboots import format_node_count, format_preview
from fairlead_wire.display.formatting import format_duration, get_short_name
from fairlead_wire.errors import Invalid, Overdue, Unreachable
from fairlead_wire.reasons import Reason

RETURN_TIMEOUT_SECONDS, POLL_INTERVAL_SECONDS = 20 * 60.0, 2.0
"""How long the command waits for free nodes to return, and how often it checks."""
Preview = reboots_pb2.RebootPreview

EXAMPLES = format_examples(
    "fairlead node reboot web-2",
    "fairlead node reboot --cluster main --dry-run            # show the waves and evictions",
    "fairlead node reboot --cluster main --if-required --yes  # after OS updates",
    "fairlead node reboot --cluster main --cancel",
)


def reboot(
    context: typer.Context,
    names: Annotated[list[str] | None, typer.Argument(metavar="NODE", help="Node names.")] = None,
    cluster: Annotated[
        str,
        typer.Option(
            "--cluster",
            metavar="CLUSTER",
            help="Reboot all nodes of this cluster. Default with --if-required or --cancel: the only cluster.",
        ),
    ] = "",
    if_required: Annotated[
        bool, typer.Option("--if-required", help="Reboot only the servers that have /run/reboot-required.")
    ] = False,
    no_drain: Annotated[
        bool, typer.Option("--no-drain", help="Reboot without evicting pods first. The shutdown terminates them.")
    ] = False,
    drain_timeout: Annotated[
        str, typer.Option("--drain-timeout", metavar="TIME", help="Timeout for draining each node, such as 90s or 1h.")
    ] = "5m",
    allow_outage: Annotated[
        bool, typer.Option("--allow-outage", help="Accept an API outage with one or two control plane nodes.")
    ] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Cancel the reboot of --cluster and uncordon its nodes.")
    ] = False,
    yes: YesFlag = False,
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
    run = OperationRun(context, wait, output)
    if (if_required or cancel) and not names and not is_specified(context, "cluster"):
        cluster = find_only_cluster(context) if dry_run or cancel else find_cluster_to_change(context)
    if cancel:
        if names or not cluster or dry_run:
            raise Invalid("--cancel requires a cluster, and accepts no node names or --dry-run.", _CANCEL_USAGE)
        cancel_reboot(run, cluster)
        return
    if bool(names) == bool(cluster):
        raise Invalid("Specify either node names or --cluster.", "Run `fairlead node ls` to list the nodes.")
    request = reboots_pb2.RebootNodesRequest(
        names=[f"nodes/{name}" for name in names or ()],
        cluster=f"clusters/{cluster}" if cluster else "",
        if_required=if_required,
        skip_drain=no_drain,
        drain_seconds=parse_duration(drain_timeout),
        allow_outage=allow_outage,
        validate_only=True,
    )
    _reboot_nodes(run, request, yes, dry_run)


_CANCEL_USAGE = "Run `fairlead node reboot --cluster CLUSTER --cancel`."


def cancel_reboot(run: OperationRun, cluster: str) -> None:
    """Cancel a cluster's reboot, and follow the return of its current wave."""
    request = reboots_pb2.CancelRebootRequest(cluster=f"clusters/{cluster}")
    with handle_interrupt(run.format_watch_command(cluster)):
        operation = run.follow(run.call(lambda client: client.reboots.CancelReboot, request).operation)
    run.print_result(
        run.describe(operation, f"==> Canceled the reboot of cluster {cluster}."), preview=None, operation=operation
    )


def _reboot_nodes(run: OperationRun, request: reboots_pb2.RebootNodesRequest, yes: bool, dry_run: bool) -> None:
    """Show the preview, prompt for confirmation, and start and follow the reboot, unless it is already running."""
    response = run.call(lambda client: client.reboots.RebootNodes, request)
    if response.HasField("operation"):
        preview = None
        operation = response.operation
        cluster = get_short_name(operation.cluster)
        text = f"A reboot of these nodes is already in progress in cluster {cluster}."
    else:
        preview = response.preview
        operation = None
        cluster = get_short_name(preview.cluster)
        text = format_preview(preview)
    if dry_run or (preview and not preview.nodes):
        note = "\n\nThis was a dry run. Nothing was rebooted." if response.preview.nodes else ""
        run.print_result(text + note, preview=preview, operation=operation)
        return
    print_err(f"{text}\n")
    if preview and not yes:
        _confirm(preview, request)
    text = f"==> Rebooted {format_node_count(len(preview.nodes))}." if preview else "==> The reboot is complete."
    watch = run.format_watch_command(cluster) if cluster else f"{run.program} node ls"
    cancel = f"{run.program} rollout cancel {cluster}" if cluster else ""
    with handle_interrupt(watch, cancel):
        if preview:
            request.validate_only = False
            request.preview_token = preview.token
            response = run.call(lambda client: client.reboots.RebootNodes, request)
        if response.HasField("operation"):
            operation = run.follow(response.operation)
            text = run.describe(operation, text)
        elif preview and run.wait:
            run_with_client(run.context, partial(_wait_for_new_boots, preview=preview, write=run.write))
        else:
            text = f"Requested the reboot. To check it, run `{watch}`."
    run.print_result(text, preview=preview, operation=operation)


def _confirm(preview: Preview, request: reboots_pb2.RebootNodesRequest) -> None:
    """Prompt for confirmation. To accept an API outage, the user types the cluster name. Raises `Invalid`."""
    if preview.outage and not request.allow_outage:
        try:
            confirm_by_name("cluster", get_short_name(preview.cluster), "", "rebooted", "to accept the API outage")
        except Invalid as error:
            if not error.next_step:  # the user has declined
                raise
            raise Invalid(error.message, "Add `--yes --allow-outage` to confirm without a prompt.") from None
        request.allow_outage = True
    else:
        require_consent(f"Reboot {format_node_count(len(preview.nodes))}?")


async def _wait_for_new_boots(client: Client, preview: Preview, write: Callable[[str], None]) -> None:
    """Wait until each free node has reported another boot. Raises `Overdue`."""
    deadline = time.monotonic() + RETURN_TIMEOUT_SECONDS
    waiting = ""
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
