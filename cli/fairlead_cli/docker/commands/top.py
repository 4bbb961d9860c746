"""`fairlead docker top`: lists the processes of a container."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.arguments import passthrough_command
from fairlead_cli.docker.fanout import run_on_nodes
from fairlead_cli.docker.formatting.tabwriter import align_columns
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

MIN_COLUMN_WIDTH = 20
"""The minimum column width of `docker top`."""

app = create_command_app()


@passthrough_command(
    app, "fairlead docker top --node web-1 shop", "fairlead docker top --node web-1 shop -o pid,rss,args"
)
def top(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    ps_options: Annotated[
        list[str] | None, typer.Argument(metavar="OPTION", help="Options to pass to `ps` on the node. Admins only.")
    ] = None,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """List the processes running in a container."""

    async def list_processes_on_node(client: Client, node: str) -> str:
        request = docker_pb2.ListProcessesRequest(
            node=to_node_resource(node), container=container, ps_options=ps_options or ()
        )
        response = await client.call(client.docker.ListProcesses, request, RESPONSE_TIMEOUT_SECONDS)
        return align_columns(
            "\n".join("\t".join(row) for row in (response.titles, *(process.cells for process in response.processes))),
            MIN_COLUMN_WIDTH,
        )

    run_on_nodes(context, build_selector(node, cluster, all_nodes), list_processes_on_node, output)
