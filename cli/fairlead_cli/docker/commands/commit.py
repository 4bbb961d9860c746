"""`fairlead docker commit` and `tag`: create or name images on a node."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.fanout import run_on_nodes
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

# A commit reads and packs the container's entire file system.
COMMIT_TIMEOUT_SECONDS = 1_800.0 + RESPONSE_TIMEOUT_SECONDS

commit_app = create_command_app()
tag_app = create_command_app()


@docker_command(
    commit_app,
    "fairlead docker commit --node web-1 shop shop:test",
    "fairlead docker commit --cluster main -m 'with the fix' -c 'CMD [\"serve\"]' shop shop:fixed",
)
def commit(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    reference: Annotated[
        str, typer.Argument(metavar="REPOSITORY[:TAG]", help="Name and optional tag for the new image.")
    ] = "",
    message: Annotated[
        str, typer.Option("--message", "-m", metavar="TEXT", help="Commit message to store in the image.")
    ] = "",
    author: Annotated[str, typer.Option("--author", "-a", metavar="NAME", help="Author to store in the image.")] = "",
    change: Annotated[
        list[str] | None,
        typer.Option(
            "--change", "-c", metavar="LINE", help="Dockerfile instruction to apply to the new image. Repeatable."
        ),
    ] = None,
    pause: Annotated[
        bool, typer.Option("--pause/--no-pause", "-p", help="Pause the container while the image is created.")
    ] = True,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Create an image from a container."""

    async def commit_on_node(client: Client, node: str) -> str:
        request = docker_pb2.CommitContainerRequest(
            node=to_node_resource(node),
            container=container,
            reference=reference,
            message=message,
            author=author,
            changes=change or (),
            no_pause=not pause,
        )
        response = await client.call(client.docker.CommitContainer, request, COMMIT_TIMEOUT_SECONDS)
        return str(response.id)

    run_on_nodes(context, build_selector(node, cluster, all_nodes), commit_on_node, output)


@docker_command(
    tag_app, "fairlead docker tag --node web-1 shop:test shop:stable", "fairlead docker tag --all shop shop:1"
)
def tag(
    context: typer.Context,
    source: Annotated[str, typer.Argument(metavar="SOURCE[:TAG]", help="Name or ID of the existing image.")],
    target: Annotated[str, typer.Argument(metavar="TARGET[:TAG]", help="Name and optional tag to add.")],
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Add a tag to an image."""

    async def tag_on_node(client: Client, node: str) -> str:
        request = docker_pb2.TagImageRequest(node=to_node_resource(node), image=source, reference=target)
        await client.call(client.docker.TagImage, request, RESPONSE_TIMEOUT_SECONDS)
        return ""

    run_on_nodes(context, build_selector(node, cluster, all_nodes), tag_on_node, output)
