"""`fairlead docker build`: builds an image on each node with Docker's classic builder."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead.client.duplex import Duplex
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    build_selector,
    resolve_nodes,
    to_node_resource,
)
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.commands.pull import create_progress_display, follow_progress, format_outcomes_json
from fairlead_cli.docker.container_spec import build_environment, parse_labels
from fairlead_cli.docker.fanout import NodeOutcome, NodePrefix, exit_if_failed, show_failures, stream_outcomes
from fairlead_cli.docker.files.build_source import BuildSource, load_build_source
from fairlead_cli.docker.files.dockerfile import find_base_images
from fairlead_cli.docker.formatting.progress import Message
from fairlead_cli.docker.formatting.units import format_decimal_size
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.console import print_out
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.images.own_images import check_pull_allowed, is_own_image
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

app = create_command_app()


_NO_OP_FLAGS = ("--rm", "--force-rm", "--compress", "--load")
"""Flags that scripts pass to request behavior that is always on."""
_BUILDKIT_OPTIONS = (
    "--secret",
    "--ssh",
    "--platform",
    "--build-context",
    "--cache-to",
    "--allow",
    "--attest",
    "--provenance",
)


@docker_command(
    app,
    "fairlead docker build -t shop:1 --node web-1 .",
    "fairlead docker build -t shop:1 -f docker/Dockerfile --build-arg VERSION=1 --target serve --cluster main .",
    "tar cz . | fairlead docker build -t shop:1 --node web-1 -",
)
def build(
    context: typer.Context,
    path: Annotated[
        str,
        typer.Argument(
            metavar="PATH|-", help="Build context directory, or - to read a tar archive or Dockerfile from stdin."
        ),
    ],
    tags: Annotated[
        list[str] | None,
        typer.Option("--tag", "-t", metavar="NAME[:TAG]", help="Name and optional tag for the image. Repeatable."),
    ] = None,
    file: Annotated[
        str,
        typer.Option(
            "--file", "-f", metavar="FILE", help="Path to the Dockerfile, or - for stdin. Default: PATH/Dockerfile."
        ),
    ] = "",
    build_arg: Annotated[
        list[str] | None,
        typer.Option(
            "--build-arg",
            metavar="NAME[=VALUE]",
            help="Set a build argument (ARG). NAME alone uses the value from your environment. Repeatable.",
        ),
    ] = None,
    label: Annotated[
        list[str] | None, typer.Option("--label", metavar="KEY=VALUE", help="Add a label to the image. Repeatable.")
    ] = None,
    target: Annotated[
        str, typer.Option("--target", metavar="STAGE", help="Stop at this stage of a multi-stage build.")
    ] = "",
    no_cache: Annotated[
        bool, typer.Option("--no-cache", help="Rebuild every step without using the build cache.")
    ] = False,
    pull: Annotated[bool, typer.Option("--pull", help="Pull base images even if the node already has them.")] = False,
    network: Annotated[str, typer.Option("--network", metavar="NAME", help="Network mode for RUN instructions.")] = "",
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Print only the image ID.")] = False,
    no_op_flags: Annotated[bool, typer.Option(*_NO_OP_FLAGS, hidden=True)] = False,
    progress: Annotated[str, typer.Option("--progress", hidden=True)] = "",
    needs_buildkit: Annotated[list[str] | None, typer.Option(*_BUILDKIT_OPTIONS, hidden=True)] = None,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Build an image from a Dockerfile.

    Each selected node builds the image separately. Files that match .dockerignore are excluded from the build context.
    Nothing is stored on this machine.
    """
    if needs_buildkit is not None:
        raise Refused(
            f"These options require BuildKit, but nodes use Docker's classic builder: {', '.join(_BUILDKIT_OPTIONS)}.",
            "Omit them, or build the image elsewhere and push it to a registry that the nodes can reach.",
        )
    build_source = load_build_source(path, file, sys.stdin.buffer)
    build_target = docker_pb2.BuildTarget(
        tags=tags or (),
        dockerfile=build_source.dockerfile,
        arguments=dict(value.split("=", 1) for value in build_environment(build_arg or (), {}, os.environ)),
        target=target,
        no_cache=no_cache,
        pull=pull,
        labels=parse_labels(label or ()),
        network=network,
    )

    async def build_on_selected_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, build_selector(node, cluster, all_nodes))
        if len(nodes) > 1 and not build_source.repeatable:
            raise Invalid(
                "Cannot send a build context from stdin to more than one node.",
                "Extract the archive and pass the directory instead, or select one node with --node.",
            )
        return await _build_on_nodes(
            client,
            build_target,
            build_source,
            nodes,
            BuildOutputMode.JSON if output is BasicFormat.JSON else BuildOutputMode(quiet),
        )

    exit_if_failed(run_with_client(context, build_on_selected_nodes))


class BuildOutputMode(IntEnum):
    """Selects what a build prints: its steps, only the image ID, or JSON."""

    STEPS = 0
    IDENTIFIER = 1
    JSON = 2


async def _check_base_images(client: Client, target: docker_pb2.BuildTarget, dockerfile: str) -> None:
    """Raise Refused if the node's builder would pull one of Fairlead's own images from a public registry."""
    for image in filter(is_own_image, find_base_images(dockerfile, target.arguments)):
        if target.pull:
            raise Refused(
                f"Cannot pull base image {image}: Fairlead's images are never pulled from a public registry.",
                "Build without --pull.",
            )
        request = docker_pb2.InspectDockerRequest(node=target.node, object=image, type=docker_pb2.DOCKER_OBJECT_IMAGE)
        try:
            await client.call(client.docker.InspectDocker, request, RESPONSE_TIMEOUT_SECONDS)
        except Missing:
            check_pull_allowed(image)


async def _build_on_nodes(
    client: Client,
    build_target: docker_pb2.BuildTarget,
    build_source: BuildSource,
    nodes: Sequence[str],
    output_mode: BuildOutputMode,
) -> bool:
    """Build the image on all nodes concurrently, and return whether any build failed."""
    prefix = NodePrefix(nodes)
    display = create_progress_display(sys.stdout)

    async def build_on_node(node: str) -> str:
        node_target = docker_pb2.BuildTarget()
        node_target.MergeFrom(build_target)
        node_target.node = to_node_resource(node)

        def show_progress(message: Message) -> None:
            if output_mode is BuildOutputMode.STEPS:
                display.show(message, prefix(node))

        await _check_base_images(client, node_target, build_source.dockerfile_text)
        try:
            return await NodeBuild(client, node_target, show_progress).run(build_source.blocks())
        finally:
            display.close(prefix(node))

    outcomes: list[NodeOutcome[str]] = []
    async for batch in stream_outcomes(nodes, build_on_node):
        show_failures(batch)
        for outcome in batch:
            if output_mode is BuildOutputMode.IDENTIFIER and outcome.value:
                print_out(f"{prefix(outcome.node)}{outcome.value}")
        outcomes += batch
    if output_mode is BuildOutputMode.JSON:
        print_out(format_outcomes_json(outcomes, nodes))
    return any(outcome.error for outcome in outcomes)


class NodeBuild:
    """One image build on one node."""

    def __init__(self, client: Client, target: docker_pb2.BuildTarget, show: Callable[[Message], None]) -> None:
        self._client = client
        self._target = target
        self._show = show
        self._image_id = ""

    async def run(self, blocks: Iterator[bytes]) -> str:
        """Upload the build context, show the progress and return the image ID.

        Raises FairleadError if Docker rejects the build or the context cannot be read.
        """
        call = Duplex(self._client, self._client.docker.BuildImage())
        send_task = asyncio.create_task(self._send_context(call, blocks))
        read_task = asyncio.create_task(follow_progress(call.answers(), self._handle_message))
        try:
            await asyncio.wait({send_task, read_task}, return_when=asyncio.FIRST_COMPLETED)
            if send_task.done():
                send_task.result()
            await read_task
            return self._image_id
        finally:
            call.cancel()
            send_task.cancel()
            read_task.cancel()
            await asyncio.gather(send_task, read_task, return_exceptions=True)

    async def _send_context(self, call: Duplex, blocks: Iterator[bytes]) -> None:
        """Send the build target and then the build context, stopping early if the node ends the call."""
        is_open = await call.send(docker_pb2.BuildImageRequest(target=self._target))
        byte_count = 0
        # Read files in a thread, so that responses are shown during the upload.
        while is_open and (block := await asyncio.to_thread(next, blocks, b"")):
            is_open = await call.send(docker_pb2.BuildImageRequest(data=block))
            byte_count += len(block)
        if is_open:
            self._show({"stream": f"Sending build context to Docker daemon  {format_decimal_size(byte_count, 4)}\n"})
            await call.end()

    def _handle_message(self, message: Message) -> None:
        """Show a progress message and record the image ID if it contains one."""
        aux = message.get("aux")
        if isinstance(aux, dict):
            self._image_id = str(aux.get("ID", self._image_id))
        self._show(message)
