"""`fairlead apply`: applies a cluster spec and follows the operation."""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Iterable
from typing import Annotated

import typer

from fairlead.api.v1 import clusters_pb2, operations_pb2
from fairlead.client.source import read_source
from fairlead_cli import request_id
from fairlead_cli.client import PLAN_TIMEOUT_SECONDS, Client
from fairlead_cli.framework.follow import check_succeeded, follow_operation
from fairlead_cli.framework.options import (
    SpecFileOption,
    create_command_app,
    format_examples,
    get_global_options,
    run_with_client,
)
from fairlead_cli.lookup import get_cluster
from fairlead_cli.render.concerns import add_concerns_heading, format_concerns
from fairlead_cli.render.console import colorize, print_err, print_out
from fairlead_cli.render.findings import format_findings
from fairlead_cli.render.impacts import format_impacts
from fairlead_cli.render.phases import format_pause
from fairlead_cli.render.plans import format_data_deletions, format_upgrade
from fairlead_wire.display.formatting import format_duration, get_short_name, to_epoch_seconds
from fairlead_wire.display.rolling import is_awaiting_approval
from fairlead_wire.errors import Unreachable

EXIT_INTERRUPTED = 130
EXAMPLES = format_examples(
    "fairlead apply -f cluster.yaml",
    "fairlead apply -f cluster.yaml --pin 3-1f9ac2e0     # apply only the plan that you reviewed",
    "fairlead apply -f cluster.yaml --no-wait",
    "fairlead apply -f cluster.yaml --skip-check memory  # ignore a failed preflight check",
)

Response = clusters_pb2.ApplyClusterResponse

app = create_command_app()


@app.command(epilog=EXAMPLES)
def apply(
    context: typer.Context,
    file: SpecFileOption,
    pin: Annotated[
        str,
        typer.Option(
            "--pin",
            metavar="PIN",
            help="Plan ID printed by `fairlead plan`. If the plan has changed since then, the command fails and "
            "applies nothing.",
        ),
    ] = "",
    skip_checks: Annotated[
        list[str] | None,
        typer.Option(
            "--skip-check",
            metavar="NAME",
            help="Ignore errors from this preflight check or upgrade check. Can be repeated.",
        ),
    ] = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the change to complete.")] = True,
) -> None:
    """Create or update a cluster from a spec.

    Use this command to create a cluster, scale it, upgrade Kubernetes or change its configuration. Applying an
    unchanged spec does nothing.

    With `spec.upgrades.pauseBeforeFinalize`, the command exits with code 0 when a minor upgrade pauses for approval.

    Ctrl-C stops watching the progress but does not cancel the change. Run the same command to resume watching.
    """
    program = get_global_options(context).program
    source, retry_command = read_source(file), f"{program} apply -f {shlex.quote(file)}"
    accepted: list[Response] = []

    async def work(client: Client) -> None:
        response = await _submit_spec(client, source, pin, skip_checks or ())
        accepted.append(response)
        await _report_and_follow(client, response, program, retry_command, wait)

    try:
        run_with_client(context, work)
    except KeyboardInterrupt:
        print_err(_format_interruption(bool(accepted), retry_command))
        raise typer.Exit(EXIT_INTERRUPTED) from None


async def _submit_spec(
    client: Client, source: clusters_pb2.ClusterSource, pin: str, skip_checks: Iterable[str]
) -> Response:
    """Ask the controller to apply a cluster spec, with retries, and return its response."""
    request = clusters_pb2.ApplyClusterRequest(
        source=source, pin=pin, request_id=request_id.allocate_for_mutation(), skip_checks=skip_checks
    )
    response: Response = await client.call_again(client.clusters.ApplyCluster, request, PLAN_TIMEOUT_SECONDS)
    return response


async def _report_and_follow(client: Client, response: Response, program: str, retry_command: str, wait: bool) -> None:
    """Print the warnings of an accepted spec and, with `wait`, follow its operation to the end."""
    name = get_short_name(response.operation.cluster)
    for line in format_data_deletions(response.data_deletions):
        print_err(line)
    for line in format_findings(response.findings, indent="", stream=sys.stderr, with_node=True):
        print_err(line)
    for remark in (*format_impacts(response.impacts), *response.notes):
        print_err(remark)
    if not response.changed and response.operation.state != operations_pb2.OPERATION_STATE_RUNNING:
        summary = f"No changes: cluster {name} already matches the spec (revision {response.revision})."
        print_out("\n\n".join(filter(None, (summary, await _describe_concerns(client, name)))))
        return
    print_out(f"Cluster {colorize(name, 'bold')}: revision {response.revision} accepted.")
    if response.HasField("upgrade"):
        print_out("\n".join(("", *format_upgrade(response.upgrade), "")))
    if not wait:
        print_out(f"The change is in progress. To watch it, run `{retry_command}` or `{program} status --watch`.")
        return
    operation = await follow_operation(client, response.operation, until=is_awaiting_approval)
    check_succeeded(operation, retry_command)
    if is_awaiting_approval(operation):
        print_out(format_pause(operation))
        return
    print_out(_format_completion(program, name, operation, await _describe_concerns(client, name)))


async def _describe_concerns(client: Client, name: str) -> str:
    """Return the cluster's remaining concerns as text, such as an unreachable node, or an empty string."""
    try:
        return "\n".join(add_concerns_heading(format_concerns((await get_cluster(client, name)).concerns)))
    except Unreachable:  # the controller became unreachable after the change
        return ""


def _format_completion(program: str, name: str, operation: operations_pb2.Operation, concerns: str) -> str:
    """Return the final message of a successful `fairlead apply`, with the remaining problems or the next steps."""
    elapsed = format_duration(
        (to_epoch_seconds(operation.end_time) or time.time()) - to_epoch_seconds(operation.create_time)
    )
    if concerns:
        return f"==> Applied revision {operation.revision} of cluster {name} in {elapsed}.\n\n{concerns}"
    headline = colorize(f"==> Cluster {name} is ready (took {elapsed}).", "green")
    return (
        f"{headline}\n\nNext:\n  {program} kubeconfig {name} --exec --out {name}.kubeconfig\n"
        f"  KUBECONFIG={name}.kubeconfig kubectl get nodes"
    )


def _format_interruption(accepted: bool, retry_command: str) -> str:
    """Return the message after Ctrl-C in `fairlead apply`, which explains how to follow the change again."""
    if accepted:
        return f"\nStopped watching. The change continues in the background. Run `{retry_command}` to resume watching."
    return (
        f"\nInterrupted. The controller may have accepted the change. Run `{retry_command}` again to make sure "
        "that it is applied."
    )
