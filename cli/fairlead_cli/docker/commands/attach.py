"""`fairlead docker attach`: connects the local terminal to a running container."""

from __future__ import annotations

import json
import os
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    build_selector,
    resolve_single_node,
    to_node_resource,
)
from fairlead_cli.docker.attach_stream import AttachResult, AttachSession
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.fanout import add_node_to_error
from fairlead_cli.docker.terminal import STDIN, get_window_size
from fairlead_cli.framework.options import create_command_app, run_with_client
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Invalid, Refused
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

app = create_command_app()


@docker_command(app, "fairlead docker attach --node web-1 shell", "fairlead docker attach --no-stdin shop")
def attach(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    no_stdin: Annotated[bool, typer.Option("--no-stdin", help="Show output only, without sending stdin.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
) -> None:
    """Attach this terminal to a running container.

    Press Ctrl-P Ctrl-Q to detach and leave the container running.
    """

    async def attach_on_node(client: Client) -> int:
        node_name = await resolve_single_node(client, build_selector(node, cluster, all_nodes))
        return await attach_to_container(client, node_name, container, stdin=not no_stdin)

    raise typer.Exit(run_with_client(context, attach_on_node))


async def attach_to_container(client: Client, node: str, container: str, *, stdin: bool, start: bool = False) -> int:
    """Attach to a container, starting it first if `start` is set, and return the exit code.

    If the user detaches, the code is 1 as in Docker, or 0 if this call started the container. Raises a FairleadError
    that names the node.
    """
    try:
        details = await _inspect_container(client, node, container)
        if not start and not details["State"]["Running"]:
            raise Refused(
                f"Cannot attach to container {container}: it is not running.",
                f"Run `fairlead docker start -ai {container}` to start it and attach.",
            )
        stdin = stdin and details["Config"]["OpenStdin"]
        check_terminal(details["Config"]["Tty"], stdin)
        target = docker_pb2.AttachTarget(
            node=to_node_resource(node), container=details["Id"], start=start, stdin=stdin, size=get_window_size()
        )
        result = await AttachSession(client, target).run()
        if start and result.detached:
            return 0
    except FairleadError as error:
        raise add_node_to_error(error, node) from None
    return report_attach_result(result)


async def _inspect_container(client: Client, node: str, container: str) -> dict[str, Any]:
    """Fetch the `docker inspect` data of a container on a node."""
    request = docker_pb2.InspectDockerRequest(
        node=to_node_resource(node), object=container, type=docker_pb2.DOCKER_OBJECT_CONTAINER
    )
    response = await client.call(client.docker.InspectDocker, request, RESPONSE_TIMEOUT_SECONDS)
    details: dict[str, Any] = json.loads(response.json)
    return details


def check_terminal(terminal: bool, stdin: bool) -> None:
    """Raise Invalid, like Docker, if an interactive TTY is requested but standard input is not a terminal."""
    if terminal and stdin and not os.isatty(STDIN):
        raise Invalid("The input device is not a TTY.", "Omit -t, or run the command from a terminal.")


def report_attach_result(result: AttachResult) -> int:
    """Return the exit code for an attach session.

    Like Docker's client, detaching prints a notice and returns 1.
    """
    if result.detached:
        print_err("read escape sequence")
        return 1
    return result.code
