"""`fairlead docker port`: lists a container's published ports."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.fanout import run_on_nodes
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_wire.errors import Missing
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

app = create_command_app()


@docker_command(app, "fairlead docker port --node web-1 shop", "fairlead docker port --node web-1 shop 80/tcp")
def port(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    private: Annotated[
        str,
        typer.Argument(
            metavar="[PORT[/PROTOCOL]]",
            help="Show only this container port. Default protocol: tcp.",
            show_default=False,
        ),
    ] = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """List the published ports of a container.

    Shows the IP address and port on the node that each container port is mapped to.
    """
    requested_port = private if "/" in private or not private else f"{private}/tcp"

    async def list_ports_on_node(client: Client, node: str) -> str:
        request = docker_pb2.InspectDockerRequest(
            node=to_node_resource(node), object=container, type=docker_pb2.DOCKER_OBJECT_CONTAINER
        )
        details = json.loads((await client.call(client.docker.InspectDocker, request, RESPONSE_TIMEOUT_SECONDS)).json)
        lines = list(format_port_bindings(details["NetworkSettings"]["Ports"] or {}, requested_port))
        if private and not lines:
            raise Missing(
                f"Port {requested_port} of container {container} is not published.",
                "Run `fairlead docker port` without a port to list the published ports.",
            )
        return "\n".join(sorted(lines, key=_get_natural_sort_key))

    run_on_nodes(context, build_selector(node, cluster, all_nodes), list_ports_on_node, output)


def format_port_bindings(ports: Mapping[str, Any], only_port: str = "") -> Iterator[str]:
    """Yield a line in Docker's format for each published address, optionally for only one port."""
    for name, bindings in ports.items():
        for binding in bindings or ():
            host = f"[{binding['HostIp']}]" if ":" in binding["HostIp"] else binding["HostIp"]
            address = f"{host}:{binding['HostPort']}"
            if only_port in ("", name):
                yield address if only_port else f"{name} -> {address}"


def _get_natural_sort_key(line: str) -> list[Any]:
    """Return a sort key that orders the numbers in a line by value."""
    return [(0, int(part), "") if part.isdecimal() else (1, 0, part) for part in re.findall(r"\d+|\D+", line)]
