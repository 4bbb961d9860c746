"""`fairlead docker rmi`: removes images or their tags."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.batch import run_batch_change
from fairlead_cli.docker.command import docker_command
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

app = create_command_app()


@docker_command(app, "fairlead docker rmi --node web-1 shop:1", "fairlead docker rmi --all -f shop:1 shop:2")
def rmi(
    context: typer.Context,
    images: Annotated[list[str], typer.Argument(metavar="IMAGE", help="Image names or IDs.")],
    force: Annotated[
        bool,
        typer.Option(
            "--force", "-f", help="Remove an image even if it has multiple tags or a stopped container uses it."
        ),
    ] = False,
    no_prune: Annotated[bool, typer.Option("--no-prune", help="Keep untagged parent images.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Remove images.

    With -f, images that do not exist are ignored.
    """

    async def remove_image(client: Client, node: str, image: str) -> str:
        request = docker_pb2.RemoveImageRequest(
            node=to_node_resource(node), image=image, force=force, no_prune=no_prune
        )
        response = await client.call(client.docker.RemoveImage, request, RESPONSE_TIMEOUT_SECONDS)
        return "\n".join(map(_describe_removal, response.removals))

    selector = build_selector(node, cluster, all_nodes)
    run_batch_change(
        context, selector, images, remove_image, output, ignore_missing=force, kind="image", sequential=True
    )


def _describe_removal(removal: docker_pb2.DockerImageRemoval) -> str:
    """Return Docker's "Untagged" or "Deleted" line for a removed image name or layer."""
    return f"Untagged: {removal.untagged}" if removal.untagged else f"Deleted: {removal.deleted}"
