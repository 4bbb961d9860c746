"""`fairlead fleet endpoints` and `fairlead fleet set-endpoints`: show and change the controller's addresses."""

from __future__ import annotations

import asyncio
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from typing import Annotated

import typer

from fairlead.api.v1 import endpoints_pb2 as pb
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import format_enum_field, to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import get_short_name

MAX_NAMES = 20
_HEADINGS: dict[int, str] = {
    pb.NODE_ENDPOINT_STATE_CURRENT: "Stored the list and connected to a listed address",
    pb.NODE_ENDPOINT_STATE_STORED: "Stored the list, not connected to a listed address",
    pb.NODE_ENDPOINT_STATE_PENDING: "Not stored yet",
    pb.NODE_ENDPOINT_STATE_OFFLINE: "Offline without the list",
    pb.NODE_ENDPOINT_STATE_AGENT_TOO_OLD: "Agent too old to store a list",
    pb.NODE_ENDPOINT_STATE_OBSERVED_ONLY: "Waiting for the confirmation of a restore",
}

WAIT_SECONDS = 20.0
POLL_SECONDS = 0.25
UNFINISHED = 2
SHOW_EXAMPLES = ("fairlead fleet endpoints", "fairlead fleet endpoints -o json")
SET_EXAMPLES = (
    "fairlead fleet set-endpoints fleet.example.com --dry-run",
    "fairlead fleet set-endpoints fleet.example.com",
    "fairlead fleet set-endpoints 192.0.2.10 192.0.2.11",
    "fairlead fleet set-endpoints lb.example.com:8071 --enroll-port 8070",
)


def show_endpoints(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the controller's addresses.

    The command lists the addresses that agents and contexts fail over between, and which nodes have stored the list.
    """
    status = run_with_client(context, _fetch_status)
    print_result(output, to_plain(status), lambda: format_endpoints(status))


def set_endpoints(
    context: typer.Context,
    addresses: Annotated[
        list[str],
        typer.Argument(
            metavar="HOST[:PORT]...",
            help="DNS names or IP addresses, in order of preference. PORT is the fleet port. Default: the port from "
            "`fairlead-controller init`, usually 7071.",
        ),
    ],
    *,
    enroll_port: Annotated[
        int | None,
        typer.Option(
            "--enroll-port",
            "--enrol-port",
            metavar="PORT",
            min=1,
            max=65_535,
            help="Enrollment port at these addresses. Default: the port from `fairlead-controller init`, usually 7070.",
        ),
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show which nodes would receive the list, without changing anything.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Move the fleet to new controller addresses.

    The addresses replace the current ones in agents, contexts, join commands and invitations. They do not have to be
    serving yet: each agent keeps its last working address until a new one works. No Kubernetes component restarts.

    The command waits up to 20 seconds for the connected agents to store the list. It exits with code 2 if any node has
    not stored it, for example because the node is offline. Check again with `fairlead fleet endpoints`.
    """
    request = pb.SetEndpointsRequest(
        addresses=addresses, enrollment_port=enroll_port or 0, validate_only=dry_run, request_id=uuid.uuid4().hex
    )

    async def move_fleet(client: Client) -> pb.SetEndpointsResponse:
        response: pb.SetEndpointsResponse = await client.call_again(client.endpoints.SetEndpoints, request)
        if dry_run:
            print_err("Dry run: nothing was changed.")
        else:
            print_err("Changed the addresses." if response.changed else "The fleet already has these addresses.")
            response.status.CopyFrom(await _wait_for_agents(client, response.status))
        return response

    response = run_with_client(context, move_fleet)
    data = {"changed": response.changed, "dry_run": dry_run, **to_plain(response.status)}
    print_result(output, data, lambda: format_endpoints(response.status, dry_run))
    if not dry_run and not all(map(has_stored, response.status.nodes)):
        raise typer.Exit(UNFINISHED)


async def _wait_for_agents(client: Client, status: pb.FleetEndpoints) -> pb.FleetEndpoints:
    """Return the status once no connected agent is still storing the list, or after the timeout."""
    deadline = time.monotonic() + WAIT_SECONDS
    is_announced = False
    while time.monotonic() < deadline and any(node.state == pb.NODE_ENDPOINT_STATE_PENDING for node in status.nodes):
        if not is_announced:
            print_err("Waiting for the connected agents to store the list. Ctrl-C stops only the wait.")
            is_announced = True
        await asyncio.sleep(POLL_SECONDS + len(status.nodes) / 2000)
        status = await _fetch_status(client)
    return status


async def _fetch_status(client: Client) -> pb.FleetEndpoints:
    response: pb.GetEndpointsResponse = await client.call_again(client.endpoints.GetEndpoints, pb.GetEndpointsRequest())
    return response.status


def has_stored(node: pb.NodeEndpointStatus) -> bool:
    """Return whether a node's agent has saved the list, and so finds the controller at any address in it."""
    return node.state in (pb.NODE_ENDPOINT_STATE_CURRENT, pb.NODE_ENDPOINT_STATE_STORED)


def format_endpoints(status: pb.FleetEndpoints, is_preview: bool = False) -> str:
    """Return the addresses, the nodes grouped by their next step, and the notes."""
    rows = [
        (item.address, item.enrollment_address, format_enum_field(item, "source"), str(item.connected_nodes))
        for item in status.endpoints
    ]
    lines = [format_table(("ADDRESS", "ENROLLMENT", "SOURCE", "NODES"), rows), *_list_node_lines(status, is_preview)]
    notes = [*status.notes, *([] if is_preview else _advise_on_former(status))]
    return "\n".join([*lines, *([""] if notes else []), *notes])


def _list_node_lines(status: pb.FleetEndpoints, is_preview: bool) -> Iterator[str]:
    groups: defaultdict[tuple[int, str], list[str]] = defaultdict(list)
    for node in status.nodes:
        groups[node.state, node.next_step].append(get_short_name(node.node))
    for (state, next_step), names in sorted(groups.items()):
        is_automatic = is_preview and state == pb.NODE_ENDPOINT_STATE_PENDING
        heading = "Would store the list at once" if is_automatic else _HEADINGS.get(state, "Others")
        others = f" and {len(names) - MAX_NAMES} more (use -o json to list all)" if len(names) > MAX_NAMES else ""
        yield from ("", f"{heading} ({len(names)}): {', '.join(names[:MAX_NAMES])}{others}")
        if next_step and not is_automatic:
            yield f"  → {next_step}"


def _advise_on_former(status: pb.FleetEndpoints) -> list[str]:
    """Return whether the addresses that a move has removed can be turned off."""
    former = ", ".join(item.address for item in status.endpoints if item.source == pb.ENDPOINT_SOURCE_FORMER)
    if not former:
        return []
    if not all(map(has_stored, status.nodes)):
        return [f"Keep {former} working until every node has stored the list."]
    return [f"Every node has stored the list. You can turn off {former} once a listed address is serving."]
