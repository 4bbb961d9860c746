"""The steps of `docker run` on a node: pull the image, create and start the container, and attach to it."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import NodeSelector, resolve_nodes, to_node_resource
from fairlead_cli.docker.attach_stream import AttachSession
from fairlead_cli.docker.commands.pull import (
    ProgressCallback,
    create_progress_display,
    format_outcomes_json,
    pull_image,
)
from fairlead_cli.docker.container_spec import add_default_tag, get_failure_exit_code
from fairlead_cli.docker.error_reasons import get_reason
from fairlead_cli.docker.fanout import NodeOutcome, NodePrefix, add_node_to_error, stream_outcomes
from fairlead_cli.docker.formatting.progress import Message
from fairlead_cli.docker.terminal import get_window_size
from fairlead_cli.framework.options import BasicFormat
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.errors import print_error
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS
from fairlead_wire.reasons import Reason

# Docker kills the container after its own stop timeout.
STOP_TIMEOUT_SECONDS = 600.0


class PullPolicy(StrEnum):
    """Specifies when `docker run` pulls the image."""

    MISSING = "missing"
    ALWAYS = "always"
    NEVER = "never"


@dataclass(frozen=True)
class RunSettings:
    """The parsed options of `docker run` or `docker create`.

    `options` contains the Docker API fields that `spec` does not cover. `quiet` hides the pull progress. If `starts` is
    false, the container is only created.
    """

    spec: docker_pb2.ContainerSpec
    pull: PullPolicy
    selector: NodeSelector
    output: BasicFormat = BasicFormat.TABLE
    options: Mapping[str, Any] = field(default_factory=dict)
    quiet: bool = False
    starts: bool = True


async def run_detached(client: Client, settings: RunSettings) -> int:
    """Create the container on each node, start it unless disabled, print the IDs and return the exit code."""
    nodes = await resolve_nodes(client, settings.selector)
    prefix = NodePrefix(nodes)
    display = create_progress_display(sys.stderr)

    async def run_on_node(node: str) -> str:
        container_id = await create_on_node(client, node, settings, lambda message: display.show(message, prefix(node)))
        if not settings.starts:
            return container_id
        request = docker_pb2.StartContainerRequest(node=to_node_resource(node), container=container_id)
        try:
            await client.call(client.docker.StartContainer, request, RESPONSE_TIMEOUT_SECONDS)
        except FairleadError:
            if settings.output is BasicFormat.TABLE:
                print_out(f"{prefix(node)}{container_id}")  # like Docker, keep the container for inspection
            raise
        return container_id

    outcomes: list[NodeOutcome[str]] = []
    async for batch in stream_outcomes(nodes, run_on_node):
        outcomes += batch
        for outcome in batch:
            if outcome.error:
                print_error(outcome.error)
            elif settings.output is BasicFormat.TABLE:
                print_out(f"{prefix(outcome.node)}{outcome.value}")
    if settings.output is BasicFormat.JSON:
        print_out(format_outcomes_json(outcomes, nodes))
    return max((get_failure_exit_code(outcome.error) for outcome in outcomes if outcome.error), default=0)


async def run_attached(client: Client, settings: RunSettings) -> int:
    """Run the container attached to the local terminal, and return its exit code.

    Raises Invalid if several nodes are selected.
    """
    nodes = await resolve_nodes(client, settings.selector)
    if len(nodes) > 1:
        raise Invalid(
            "Cannot run a container in the foreground on more than one node.", "Add -d, or select one node with --node."
        )
    node = nodes[0]
    try:
        container_id = await create_on_node(client, node, settings, create_progress_display(sys.stderr).show)
        return await _start_and_attach(client, node, container_id, settings.spec.stdin)
    except FairleadError as error:
        print_error(add_node_to_error(error, node))
        return get_failure_exit_code(error)


async def _start_and_attach(client: Client, node: str, container_id: str, stdin: bool) -> int:
    """Start a container, attach to it and return its exit code.

    Without a terminal, Ctrl-C stops the container.
    """
    target = docker_pb2.AttachTarget(
        node=to_node_resource(node), container=container_id, start=True, stdin=stdin, size=get_window_size()
    )

    async def stop_container() -> None:
        request = docker_pb2.StopContainerRequest(node=to_node_resource(node), container=container_id, seconds=-1)
        await client.call(client.docker.StopContainer, request, STOP_TIMEOUT_SECONDS)

    return (await AttachSession(client, target, on_interrupt=stop_container).run()).code


async def create_on_node(client: Client, node: str, settings: RunSettings, progress: ProgressCallback) -> str:
    """Create the container on a node and return its ID, pulling the image as the pull policy requires."""
    method, request = _build_create_call(client, node, settings)
    reference = add_default_tag(settings.spec.image)
    if settings.quiet:
        progress = _ignore_progress
    if settings.pull is PullPolicy.ALWAYS:
        await pull_image(client, node, reference, progress)
    try:
        response = await client.call(method, request, RESPONSE_TIMEOUT_SECONDS)
    except Missing as error:
        if settings.pull is PullPolicy.NEVER or get_reason(error) != Reason.IMAGE_NOT_FOUND:
            raise
        progress(_build_missing_image_message(reference))
        await pull_image(client, node, reference, progress)
        response = await client.call(method, request, RESPONSE_TIMEOUT_SECONDS)
    for warning in [
        *response.warnings,
        *(_format_empty_mount_warning(path, node) for path in response.empty_sources if _has_content(path)),
    ]:
        print_err(f"WARNING: {warning}")
    return str(response.id)


def _build_create_call(client: Client, node: str, settings: RunSettings) -> tuple[Any, Any]:
    """Return the RPC method and the request that create the container.

    Options need a separate RPC, so that agents that do not support them reject the call.
    """
    if not settings.options:
        return client.docker.CreateContainer, docker_pb2.CreateContainerRequest(
            node=to_node_resource(node), container=settings.spec
        )
    return client.docker.CreateContainerWithOptions, docker_pb2.CreateContainerWithOptionsRequest(
        node=to_node_resource(node), container=settings.spec, options=json.dumps(settings.options).encode()
    )


def _has_content(path: str) -> bool:
    """Return whether a local path is a file or a non-empty directory."""
    try:
        return next(Path(path).iterdir(), None) is not None
    except NotADirectoryError:
        return True
    except OSError:
        return False


def _format_empty_mount_warning(path: str, node: str) -> str:
    """Return the warning for a bind mount whose source is empty on the node but not on this machine."""
    return (
        f"Bind mount source {path} is empty on node {node}. A bind mount uses the files on the node, not those on "
        f"this machine. Copy your files with `fairlead docker cp --node {node} {path} CONTAINER:PATH`, or build them "
        "into the image."
    )


def _ignore_progress(message: Message) -> None:
    """Discard a progress message of an image pull."""
    pass


def _build_missing_image_message(reference: str) -> Message:
    """Return Docker's "Unable to find image locally" notice as a progress message."""
    return {"stream": f"Unable to find image '{reference}' locally\n"}
