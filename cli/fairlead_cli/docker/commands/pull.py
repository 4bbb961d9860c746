"""`fairlead docker pull`: pulls an image from its registry on each node."""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from typing import Annotated, Any, TextIO

import typer

from fairlead.api.v1 import docker_pb2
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
from fairlead_cli.docker.container_spec import add_default_tag
from fairlead_cli.docker.fanout import (
    NodeOutcome,
    NodePrefix,
    error_to_json,
    exit_if_failed,
    show_failures,
    stream_outcomes,
)
from fairlead_cli.docker.formatting.progress import Message, MessageDecoder, ProgressDisplay
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.console import is_terminal, print_out
from fairlead_cli.render.plain_values import format_json
from fairlead_wire.images.references import normalize_reference

ProgressCallback = Callable[[Message], None]

app = create_command_app()


@docker_command(app, "fairlead docker pull --node web-1 nginx", "fairlead docker pull -q --cluster main debian:13")
def pull(
    context: typer.Context,
    image: Annotated[str, typer.Argument(metavar="NAME[:TAG|@DIGEST]", help="Image to pull. Default tag: latest.")],
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Hide progress and print only the image name.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Pull an image from a registry.

    The selected nodes pull the image in parallel.
    """
    shows_progress = output is BasicFormat.TABLE and not quiet
    reference = add_default_tag(image)
    name = normalize_reference(reference)

    async def pull_on_selected_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, build_selector(node, cluster, all_nodes))
        prefix = NodePrefix(nodes)
        display = create_progress_display(sys.stdout)
        if shows_progress and reference != image:
            print_out("Using default tag: latest")

        async def pull_on_node(node: str) -> str:
            await pull_image(
                client, node, reference, lambda message: display.show(message, prefix(node)) if shows_progress else None
            )
            if output is BasicFormat.TABLE:
                display.show({"stream": f"{name}\n"}, prefix(node))
            return name

        outcomes: list[NodeOutcome[str]] = []
        async for batch in stream_outcomes(nodes, pull_on_node):
            show_failures(batch)
            outcomes += batch
        if output is BasicFormat.JSON:
            print_out(format_outcomes_json(outcomes, nodes))
        return any(outcome.error for outcome in outcomes)

    exit_if_failed(run_with_client(context, pull_on_selected_nodes))


async def pull_image(client: Client, node: str, reference: str, show: ProgressCallback) -> None:
    """Pull an image on one node and report the progress.

    Raises FairleadError if the pull fails. There is no deadline, because the user sees a stalled pull and can press
    Ctrl-C.
    """
    request = docker_pb2.PullImageRequest(node=to_node_resource(node), reference=reference)
    await follow_progress(client.stream(client.docker.PullImage, request), show)


async def follow_progress(responses: AsyncIterator[Any], show: ProgressCallback) -> None:
    """Call `show` for each progress message in a PullImageResponse or BuildImageResponse stream."""
    decoder = MessageDecoder()
    async for response in responses:
        for message in decoder.feed(response.data):
            show(message)
    for message in decoder.close():
        show(message)


def create_progress_display(stream: TextIO) -> ProgressDisplay:
    """Create a progress display for an output stream, which repaints lines if the stream is a terminal."""

    def write_and_flush(text: str) -> None:
        stream.write(text)
        stream.flush()

    columns = 0
    if is_terminal(stream):
        with suppress(OSError):
            columns = os.get_terminal_size(stream.fileno()).columns
    return ProgressDisplay(write_and_flush, columns)


def format_outcomes_json(outcomes: Sequence[NodeOutcome[str]], nodes: Sequence[str]) -> str:
    """Format per-node outcomes for `-o json`, in node order."""
    ordered = sorted(outcomes, key=lambda outcome: nodes.index(outcome.node))
    return format_json(
        [{"node": outcome.node, "result": outcome.value, "error": error_to_json(outcome.error)} for outcome in ordered]
    )
