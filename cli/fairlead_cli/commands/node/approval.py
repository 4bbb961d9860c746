"""`fairlead node pending|approve|reject`: lists, approves and rejects servers that request to join."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_waiting_servers
from fairlead_cli.framework.options import format_examples, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    print_list,
    print_result,
)
from fairlead_cli.render.nodes import format_waiting_servers_table
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Missing, Refused

PENDING_EXAMPLES = format_examples(
    "fairlead node pending", "fairlead node pending -o wide  # also show hardware and labels"
)
APPROVE_EXAMPLES = format_examples(
    "fairlead node approve web-1 web-2",
    "fairlead node approve 5f0c9a7d21e4  # select by a prefix of the key fingerprint",
)
REJECT_EXAMPLES = format_examples("fairlead node reject web-9")
MIN_FINGERPRINT_LENGTH = 8

Names = Annotated[
    list[str],
    typer.Argument(metavar="WAITING...", help="Hostnames or key fingerprint prefixes, from `fairlead node pending`."),
]


def pending(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List servers that are waiting for approval to join.

    Shows pending join requests, oldest first. These servers used a token from `fairlead node token create --approve`.
    Until you approve a server, it receives no certificate and cannot join a cluster.

    To verify a server's identity, compare its key fingerprint with the one in its agent log.
    """
    servers = run_with_client(context, list_waiting_servers)
    names = (server.hostname for server in servers)
    print_list(
        output,
        [to_plain(server) for server in servers],
        names,
        lambda wide: format_waiting_servers_table(servers, time.time(), wide),
    )


def approve(context: typer.Context, names: Names, output: OutputOption = OutputFormat.TABLE) -> None:
    """Approve servers that are waiting to join.

    Each approved server joins as a node within 30 seconds.
    """

    async def work(client: Client) -> list[nodes_pb2.WaitingServer]:
        selected = select_waiting_servers(await list_waiting_servers(client), names)
        requests = [nodes_pb2.AcceptServerRequest(name=server.name) for server in selected]
        return [(await client.call(client.nodes.AcceptServer, request)).server for request in requests]

    _print_decision(output, run_with_client(context, work), "is approved and will join within 30 seconds.")


def reject(context: typer.Context, names: Names, output: OutputOption = OutputFormat.TABLE) -> None:
    """Reject servers that are waiting to join.

    A rejected server can request to join again with a different token.
    """

    async def work(client: Client) -> list[nodes_pb2.WaitingServer]:
        selected = select_waiting_servers(await list_waiting_servers(client), names)
        requests = [nodes_pb2.RefuseServerRequest(name=server.name) for server in selected]
        return [(await client.call(client.nodes.RefuseServer, request)).server for request in requests]

    _print_decision(output, run_with_client(context, work), "is rejected.")


def select_waiting_servers(
    servers: Sequence[nodes_pb2.WaitingServer], names: Sequence[str]
) -> list[nodes_pb2.WaitingServer]:
    """Return the waiting server for each hostname or fingerprint prefix.

    Raises `Missing` if a name matches no server, and `Refused` if it matches several.
    """
    return [_find_waiting_server(servers, name) for name in dict.fromkeys(names)]


def _find_waiting_server(servers: Sequence[nodes_pb2.WaitingServer], name: str) -> nodes_pb2.WaitingServer:
    """Return the only waiting server with this hostname or fingerprint prefix."""
    matches = [server for server in servers if server.hostname == name]
    if not matches and len(name) >= MIN_FINGERPRINT_LENGTH:
        matches = [server for server in servers if get_short_name(server.name).startswith(name)]
    if not matches:
        raise Missing(
            f"No server matching {name!r} is waiting for approval.",
            "Run `fairlead node pending` to list pending join requests.",
        )
    if len(matches) > 1:
        keys = " and ".join(get_short_name(server.name)[:16] for server in matches)
        raise Refused(
            f"{len(matches)} waiting servers match {name!r}. Their key fingerprints are {keys}.",
            "Run `docker logs fairlead-agent` on the server to find its fingerprint, then specify the fingerprint "
            "instead of the hostname.",
        )
    return matches[0]


def _print_decision(output: OutputFormat, servers: Sequence[nodes_pb2.WaitingServer], outcome: str) -> None:
    """Print the servers that were approved or rejected, each followed by `outcome`."""
    data = [to_plain(server) for server in servers]
    print_result(output, data, lambda: "\n".join(f"{server.hostname} {outcome}" for server in servers))
