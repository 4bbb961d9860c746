"""`fairlead docker inspect`: shows the details of containers or images."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Any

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
from fairlead_cli.docker import fanout
from fairlead_cli.docker.arguments import copy_options
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.formatting.json_indent import INDENT, indent_json, parse_docker_json
from fairlead_cli.docker.formatting.units import dump_go_json
from fairlead_cli.docker.template.evaluator import GoTemplate
from fairlead_cli.docker.template.inspect_defaults import FIELD_DEFAULTS
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.console import write_out
from fairlead_cli.render.plain_values import format_json
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

app = create_command_app()
containers_app = create_command_app()
images_app = create_command_app()


class ObjectKind(StrEnum):
    """The type of Docker object to inspect."""

    CONTAINER = "container"
    IMAGE = "image"


_TYPES = {
    None: docker_pb2.DOCKER_OBJECT_UNSPECIFIED,
    ObjectKind.CONTAINER: docker_pb2.DOCKER_OBJECT_CONTAINER,
    ObjectKind.IMAGE: docker_pb2.DOCKER_OBJECT_IMAGE,
}


@dataclass(frozen=True)
class InspectResult:
    """The JSON texts of the objects inspected on one node, and the errors for those that failed."""

    texts: tuple[str, ...]
    errors: tuple[FairleadError, ...]


@docker_command(
    app,
    "fairlead docker inspect --node web-1 shop",
    "fairlead docker inspect --node web-1 -f '{{.State.Status}} {{.RestartCount}}' shop db",
    "fairlead docker inspect --all -f '{{json .Config.Labels}}' --type image shop:1.4",
    "fairlead docker inspect --node web-1 -f '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}' shop",
)
def inspect(
    context: typer.Context,
    names: Annotated[list[str], typer.Argument(metavar="NAME...", help="Names or IDs of containers or images.")],
    format_text: Annotated[
        str, typer.Option("--format", "-f", metavar="FORMAT", help="Output format: json or a Go template.")
    ] = "",
    kind: Annotated[
        ObjectKind | None,
        typer.Option("--type", help="Type of object to inspect. Default: look for a container, then an image."),
    ] = None,
    size: Annotated[
        bool, typer.Option("--size", "-s", help="Include the disk usage of containers. This can be slow.")
    ] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Show details of containers or images as JSON.

    Only admins can see the values of environment variables. If you select more than one node, each object has a `Node`
    field with the node name.
    """
    template = GoTemplate(format_text) if format_text not in ("", "json") else None
    selector = build_selector(node, cluster, all_nodes)

    async def inspect_on_selected_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, selector)
        base_request = docker_pb2.InspectDockerRequest(type=_TYPES[kind], size=size)
        outcomes = await fanout.gather_outcomes(nodes, lambda name: _inspect_on_node(client, name, names, base_request))
        text = (
            _format_json_output(outcomes)
            if output is BasicFormat.JSON
            else _format_text_output(outcomes, template, one_line=bool(format_text))
        )
        write_out(text + "\n")
        failed = fanout.show_failures(outcomes)
        return fanout.show_failures([error for outcome in outcomes for error in _list_object_errors(outcome)]) or failed

    fanout.exit_if_failed(run_with_client(context, inspect_on_selected_nodes))


@docker_command(containers_app, "fairlead docker container inspect --node web-1 shop")
@copy_options(inspect, "kind")
def inspect_containers(context: typer.Context, **options: Any) -> None:
    """Show details of containers as JSON."""
    inspect(context, **options, kind=ObjectKind.CONTAINER)


@docker_command(images_app, "fairlead docker image inspect --node web-1 shop:1")
@copy_options(inspect, "kind", "size")
def inspect_images(context: typer.Context, **options: Any) -> None:
    """Show details of images as JSON."""
    inspect(context, **options, kind=ObjectKind.IMAGE)


async def _inspect_on_node(
    client: Client, node: str, names: Sequence[str], base_request: docker_pb2.InspectDockerRequest
) -> InspectResult:
    """Inspect the named objects on one node.

    `base_request` supplies all fields except the node and the object name.
    """

    async def inspect_object(name: str) -> str:
        request = docker_pb2.InspectDockerRequest(
            node=to_node_resource(node), object=name, type=base_request.type, size=base_request.size
        )
        response = await client.call(client.docker.InspectDocker, request, RESPONSE_TIMEOUT_SECONDS)
        return str(response.json, "utf-8", "replace")

    results = await asyncio.gather(*map(inspect_object, names), return_exceptions=True)
    errors = [error for error in results if isinstance(error, BaseException)]
    for error in errors:
        if not isinstance(error, FairleadError) or len(errors) == len(names) == 1:
            raise error
    return InspectResult(
        tuple(text for text in results if isinstance(text, str)),
        tuple(error for error in errors if isinstance(error, FairleadError)),
    )


def _list_object_errors(outcome: fanout.NodeOutcome[InspectResult]) -> list[fanout.NodeOutcome[InspectResult]]:
    """Return one failed outcome for each object that could not be inspected on a node."""
    errors = outcome.value.errors if outcome.value else ()
    return [fanout.NodeOutcome(outcome.node, error=fanout.add_node_to_error(error, outcome.node)) for error in errors]


def _format_text_output(
    outcomes: Sequence[fanout.NodeOutcome[InspectResult]], template: GoTemplate | None, one_line: bool
) -> str:
    """Format the inspected objects as JSON in Docker's layout, or with the template."""
    multi_node = len(outcomes) > 1
    node_texts = [
        (outcome.node, _insert_node_field(text, outcome.node) if multi_node else text)
        for outcome in outcomes
        if outcome.value
        for text in outcome.value.texts
    ]
    if template is None and one_line:
        return dump_go_json([parse_docker_json(text) for _, text in node_texts])
    if template is None:
        objects = [indent_json(text, INDENT) for _, text in node_texts]
        return "[\n" + INDENT + f",\n{INDENT}".join(objects) + "\n]" if objects else "[]"
    prefix = fanout.NodePrefix(
        [outcome.node for outcome in outcomes] if not {"", "Node"} & template.list_used_fields() else []
    )
    return "\n".join(
        prefix.prepend(node, template.render(parse_docker_json(text), FIELD_DEFAULTS)) for node, text in node_texts
    )


def _insert_node_field(text: str, node: str) -> str:
    """Insert "Node" as the first field of a JSON object's text."""
    head, brace, tail = text.partition("{")
    comma = "" if tail.lstrip().startswith("}") else ","
    return f'{head}{brace}"Node":{dump_go_json(node)}{comma}{tail}'


def _format_json_output(outcomes: Sequence[fanout.NodeOutcome[InspectResult]]) -> str:
    """Format the inspected objects and the first error of each node for `-o json`."""

    def build_entry(outcome: fanout.NodeOutcome[InspectResult]) -> dict[str, Any]:
        result = outcome.value or InspectResult((), ())
        error = outcome.error or next(iter(result.errors), None)
        return {
            "node": outcome.node,
            "objects": [parse_docker_json(text) for text in result.texts],
            "error": fanout.error_to_json(error),
        }

    return format_json([build_entry(outcome) for outcome in outcomes])
