"""`fairlead docker history`: lists the layers of an image."""

from __future__ import annotations

import time
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector, to_node_resource
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.formatting import units
from fairlead_cli.docker.listing import LIST_TIMEOUT_SECONDS, FormatOption, ListCommand, RowLayout, Rows, build_layout
from fairlead_cli.docker.template.evaluator import TemplateRow
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_cli.render.plain_values import to_plain

QUIET = "{{.ID}}"
COLUMNS = "{{.ID}}\t{{.CreatedSince}}\t{{.CreatedBy}}\t{{.Size}}\t{{.Comment}}"
HEADERS = {
    "ID": "IMAGE",
    "CreatedSince": "CREATED",
    "CreatedAt": "CREATED AT",
    "CreatedBy": "CREATED BY",
    "Size": "SIZE",
    "Comment": "COMMENT",
}

app = create_command_app()


@docker_command(
    app,
    "fairlead docker history --node web-1 shop:1.4",
    "fairlead docker history --node web-1 --no-trunc --format '{{.Size}} {{.CreatedBy}}' shop:1.4",
)
def history(
    context: typer.Context,
    image: Annotated[str, typer.Argument(metavar="IMAGE", help="Image name or ID.")],
    quiet: Annotated[bool, typer.Option("-q", "--quiet", help="Print only image IDs.")] = False,
    no_trunc: Annotated[bool, typer.Option("--no-trunc", help="Do not truncate IDs and commands.")] = False,
    human: Annotated[
        bool, typer.Option("--human/--no-human", "-H", help="Show human-readable sizes and times.")
    ] = True,
    format_text: FormatOption = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Show the layers of an image.

    Works like `docker history`. The newest layer is listed first.
    """
    now = time.time()

    async def fetch_history(client: Client, name: str) -> Any:
        request = docker_pb2.GetImageHistoryRequest(node=to_node_resource(name), image=image)
        return await client.call(client.docker.GetImageHistory, request, LIST_TIMEOUT_SECONDS)

    def choose_layout(multi_node: bool, table_rows: Rows) -> RowLayout:
        headers = HEADERS if human else HEADERS | {"CreatedSince": "CREATED AT"}
        return build_layout(QUIET if quiet else format_text, COLUMNS, headers, multi_node)

    def build_rows(response: docker_pb2.GetImageHistoryResponse, name: str) -> Rows:
        return [build_layer_row(layer, name, now, no_trunc, human) for layer in response.layers]

    list_command = ListCommand(
        fetch_history,
        build_rows,
        lambda response: [to_plain(layer) for layer in response.layers],
        "layers",
        choose_layout,
    )
    list_command.run(context, build_selector(node, cluster, all_nodes), output)


def build_layer_row(
    layer: docker_pb2.DockerImageLayer, node: str, now: float, no_trunc: bool, human: bool
) -> TemplateRow:
    """Build the template fields that docker/cli provides for an image layer.

    `no_trunc` disables truncation. `human` selects human-readable sizes and times.
    """
    created_by = layer.created_by.replace("\t", " ")
    created_at = units.format_rfc3339(layer.created)
    return TemplateRow(
        ID=layer.id if no_trunc else units.shorten_id(layer.id),
        CreatedSince=_format_layer_age(layer.created, now) if human else created_at,
        CreatedAt=created_at,
        CreatedBy=created_by if no_trunc else units.ellipsize(created_by, 45),
        Size=units.format_decimal_size(layer.size) if human else str(layer.size),
        Comment=layer.comment,
        Node=node,
    )


def _format_layer_age(created: int, now: float) -> str:
    """Format how long ago an image layer was created, or return "N/A" if that is unknown."""
    return "N/A" if created <= units.GO_ZERO_TIME else units.format_time_ago(created, now)
