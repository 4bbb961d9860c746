"""`fairlead docker version`: shows the versions of this client and of Docker on nodes."""

from __future__ import annotations

import json
from importlib.metadata import version as get_installed_version
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.fanout import run_on_nodes
from fairlead_cli.docker.template.evaluator import GoTemplate
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

DEFAULT_TEMPLATE = """\
Client: Fairlead
 Version:           {{.Client.Version}}

Server: Docker Engine
 Version:           {{.Server.Version}}
 API version:       {{.Server.ApiVersion}} (minimum version {{.Server.MinAPIVersion}})
 Go version:        {{.Server.GoVersion}}
 Git commit:        {{.Server.GitCommit}}
 Built:             {{.Server.BuildTime}}
 OS/Arch:           {{.Server.Os}}/{{.Server.Arch}}"""

app = create_command_app()


@docker_command(app, "fairlead docker version --all", "fairlead docker version --node web-1 -f '{{.Server.Version}}'")
def version(
    context: typer.Context,
    format_text: Annotated[
        str, typer.Option("--format", "-f", metavar="FORMAT", help="Output format: json or a Go template.")
    ] = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Show the client version and each node's Docker version."""
    template = GoTemplate("{{json .}}" if format_text == "json" else format_text or DEFAULT_TEMPLATE)

    async def format_node_versions(client: Client, node: str) -> str:
        request = docker_pb2.GetDockerVersionRequest(node=to_node_resource(node))
        response = await client.call(client.docker.GetDockerVersion, request, RESPONSE_TIMEOUT_SECONDS)
        versions: dict[str, Any] = {
            "Client": {"Version": get_installed_version("fairlead")},
            "Server": json.loads(response.json),
        }
        return template.render(versions)

    run_on_nodes(context, build_selector(node, cluster, all_nodes), format_node_versions, output)
