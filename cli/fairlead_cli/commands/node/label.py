"""`fairlead node label`: changes the fleet labels of a node."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2, operations_pb2
from fairlead_cli.commands.node.impact import (
    CALL_TIMEOUT_SECONDS,
    choose_display,
    confirm_node_removal,
    describe_leftovers,
)
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import follow_operation, handle_interrupt
from fairlead_cli.framework.options import YesOption, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.findings import format_findings
from fairlead_cli.render.nodes import format_labels
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError, Invalid

EXAMPLES = format_examples(
    "fairlead node label web-3 zone=a rack=12      # set two labels",
    "fairlead node label web-3 rack-               # remove a label",
    "fairlead node label web-3 gpu=a100 --dry-run  # only show the consequences",
    "fairlead node label web-3 gpu=a100 --yes web-3",
)


def label(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NODE", help="Node name.")],
    labels: Annotated[
        list[str], typer.Argument(metavar="LABEL", help="KEY=VALUE sets a label, and KEY- removes a label.")
    ],
    yes: YesOption = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the consequences and change nothing.")] = False,
    skip_checks: Annotated[
        list[str] | None,
        typer.Option("--skip-check", metavar="NAME", help="Ignore errors from this preflight check. Can be repeated."),
    ] = None,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the change to complete.")] = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Set or remove the fleet labels of a node.

    Cluster specs select nodes by their fleet labels. If the node would join or leave a cluster, or change its role or
    pool, the command shows the consequences and prompts for confirmation. A joining node must pass the preflight
    checks. A leaving node is drained first.

    The label `zone` becomes the Kubernetes label `topology.kubernetes.io/zone`. Other fleet labels are not copied to
    Kubernetes. To set Kubernetes labels and taints, use `spec.pools`.

    Ctrl-C stops watching the progress but does not cancel the change.
    """
    request = _build_request(name, labels)
    request.skip_checks.extend(skip_checks or ())
    preview = run_with_client(
        context, lambda client: client.call(client.nodes.LabelNode, request, CALL_TIMEOUT_SECONDS)
    )
    if dry_run:
        print_result(output, to_plain(preview), lambda: _format_preview(name, preview))
        raise typer.Exit(1 if _has_blocking_errors(preview, request.skip_checks) else 0)
    # With failed checks there is nothing to confirm. The next call returns the error.
    if preview.pin and not _has_blocking_errors(preview, request.skip_checks):
        print_err("\n".join(_list_summary_lines(name, preview)))
        for line in format_findings(preview.findings, stream=sys.stderr):
            print_err(line)
        confirm_node_removal(name, yes, "changed", (), preview.impact)
        request.pin = preview.pin
    request.id = preview.node.id
    request.validate_only = False
    with handle_interrupt(f"{get_global_options(context).program} status --watch"):
        response = run_with_client(context, lambda client: _change_labels(client, request, wait, output))
    print_result(output, to_plain(response), lambda: _format_result(name, response))


def _build_request(name: str, arguments: Sequence[str]) -> nodes_pb2.LabelNodeRequest:
    """Return a dry-run request for KEY=VALUE and KEY- arguments. Raises `Invalid` for any other argument."""
    request = nodes_pb2.LabelNodeRequest(name=f"nodes/{name}", validate_only=True)
    for argument in arguments:
        key, separator, value = argument.partition("=")
        if separator and request.labels.get(key, value) != value:
            raise Invalid(f"The label {key} has two different values.", "Specify each label once.")
        if separator:
            request.labels[key] = value
        elif key.endswith("-"):
            request.remove_labels.append(key.removesuffix("-"))
        else:
            raise Invalid(f"The label {key} has no value.", f"Use {key}=VALUE to set it, or {key}- to remove it.")
    return request


def _has_blocking_errors(preview: nodes_pb2.LabelNodeResponse, skipped: Sequence[str]) -> bool:
    return any(item.severity == nodes_pb2.SEVERITY_ERROR and item.check not in skipped for item in preview.findings)


async def _change_labels(
    client: Client, request: nodes_pb2.LabelNodeRequest, wait: bool, output: OutputFormat
) -> nodes_pb2.LabelNodeResponse:
    """Change the labels and, with `wait`, follow each operation. Raises `FairleadError` if an operation fails."""
    response: nodes_pb2.LabelNodeResponse = await client.call(client.nodes.LabelNode, request, CALL_TIMEOUT_SECONDS)
    if not wait or not response.operations:
        return response
    for operation in response.operations:
        operation.CopyFrom(await follow_operation(client, operation, choose_display(output)))
        if operation.state == operations_pb2.OPERATION_STATE_FAILED:
            raise FairleadError(
                f"The labels were changed, but the operation failed: {operation.error.rstrip('.')}.",
                f"Run `fairlead why {get_short_name(operation.cluster)}` to see the cause.",
            )
    response.node.CopyFrom((await client.call(client.nodes.GetNode, nodes_pb2.GetNodeRequest(name=request.name))).node)
    return response


def _list_summary_lines(name: str, response: nodes_pb2.LabelNodeResponse) -> list[str]:
    headline = f"The labels of node {name} will be: {format_labels(response.node.labels) or 'none'}"
    return [headline, *(f"  - {consequence}" for consequence in response.consequences)]


def _format_preview(name: str, preview: nodes_pb2.LabelNodeResponse) -> str:
    warnings = (f"Warning: {warning}" for warning in preview.impact.warnings)
    lines = (*_list_summary_lines(name, preview), *format_findings(preview.findings), *warnings)
    return "\n".join((*lines, "Nothing was changed (dry run)."))


def _format_result(name: str, response: nodes_pb2.LabelNodeResponse) -> str:
    labels = format_labels(response.node.labels) or "none"
    lines = [f"The labels of node {name} are {'now' if response.changed else 'unchanged'}: {labels}"]
    if not response.pin:  # otherwise the confirmation has listed them
        lines += (f"  - {consequence}" for consequence in response.consequences)
    if any(operation.state == operations_pb2.OPERATION_STATE_RUNNING for operation in response.operations):
        lines.append("The change is in progress. Run `fairlead status --watch` to follow it.")
    return "\n".join((*lines, *describe_leftovers(name, response.impact)))
