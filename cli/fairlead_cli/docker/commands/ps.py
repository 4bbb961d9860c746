"""`fairlead docker ps`: lists containers."""

from __future__ import annotations

import re
import time
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, resolve_all_flag, to_node_resource
from fairlead_cli.docker.command import MAX_INT32, docker_command
from fairlead_cli.docker.filters import Filters, parse_filters
from fairlead_cli.docker.formatting import references, units
from fairlead_cli.docker.formatting.ports import format_ports
from fairlead_cli.docker.listing import LIST_TIMEOUT_SECONDS, FormatOption, ListCommand, RowLayout, Rows, build_layout
from fairlead_cli.docker.template.evaluator import GoTemplate, TemplateRow
from fairlead_cli.docker.template.go_format import GoStringer
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app
from fairlead_cli.render.plain_values import to_plain

QUIET = "{{.ID}}"
COLUMNS = "{{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}"
# Scripts read the first or last column, so the FAIRLEAD column goes before the last one.
COLUMNS_WITH_FAIRLEAD = COLUMNS.replace("{{.Names}}", "{{.Fairlead}}\t{{.Names}}")
HEADERS = {
    "ID": "CONTAINER ID",
    "Names": "NAMES",
    "Image": "IMAGE",
    "Command": "COMMAND",
    "CreatedAt": "CREATED AT",
    "RunningFor": "CREATED",
    "Ports": "PORTS",
    "State": "STATE",
    "Status": "STATUS",
    "HealthStatus": "HEALTH STATUS",
    "Platform": "PLATFORM",
    "Size": "SIZE",
    "Labels": "LABELS",
    "Mounts": "MOUNTS",
    "LocalVolumes": "LOCAL VOLUMES",
    "Networks": "NETWORKS",
    "IPAddresses": "IP ADDRESSES",
    "Fairlead": "FAIRLEAD",
}

app = create_command_app()


@docker_command(
    app,
    "fairlead docker ps                                   # if the fleet has one node",
    "fairlead docker ps -a --node web-1 --node web-2",
    "fairlead docker ps --all -f status=exited            # all nodes",
    "fairlead docker ps --cluster main --format 'table {{.Names}}\\t{{.Status}}'",
    "fairlead docker ps --all -o json | jq -r '.[].containers[].image'",
)
def ps(
    context: typer.Context,
    all_containers: Annotated[
        bool, typer.Option("-a", "--all-containers", help="Include containers that are not running.")
    ] = False,
    quiet: Annotated[bool, typer.Option("-q", "--quiet", help="Print only container IDs.")] = False,
    no_trunc: Annotated[
        bool, typer.Option("--no-trunc", help="Do not truncate IDs, commands and other values.")
    ] = False,
    last: Annotated[
        int,
        typer.Option(
            "-n",
            "--last",
            min=-1,
            max=MAX_INT32,
            help="Show only this number of most recently created containers, including stopped ones. -1 means no "
            "limit.",
        ),
    ] = -1,
    latest: Annotated[
        bool, typer.Option("-l", "--latest", help="Show only the newest container, running or not.")
    ] = False,
    size: Annotated[
        bool, typer.Option("-s", "--size", help="Include the disk usage of containers. This can be slow.")
    ] = False,
    filter_texts: Filters = None,
    format_text: FormatOption = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """List containers.

    Works like `docker ps`. Use -a to include containers that are not running. --all selects all nodes, unless you also
    use --node or --cluster. In that case, --all is the same as -a.

    The FAIRLEAD column marks containers managed by Fairlead.
    """
    limit = 1 if latest and last < 0 else max(last, 0)
    now = time.time()
    all_objects, selector = resolve_all_flag(node, cluster, all_nodes)
    # Docker measures sizes for `{{json .}}`, but not `json`
    used_fields = GoTemplate(format_text.removeprefix("table")).list_used_fields()
    needs_size = size or (not quiet and bool({"", "Size"} & used_fields))

    async def fetch_containers(client: Client, name: str) -> Any:
        request = docker_pb2.ListContainersRequest(
            node=to_node_resource(name),
            all=all_containers or all_objects,
            filters=parse_filters(filter_texts),
            limit=limit,
            size=needs_size,
        )
        return await client.call(client.docker.ListContainers, request, LIST_TIMEOUT_SECONDS)

    def choose_layout(multi_node: bool, table_rows: Rows) -> RowLayout:
        columns = COLUMNS_WITH_FAIRLEAD if any(row["Fairlead"] for row in table_rows) else COLUMNS
        columns += "\t{{.Size}}" if size else ""
        return build_layout(QUIET if quiet else format_text, columns, HEADERS, multi_node)

    def build_rows(response: docker_pb2.ListContainersResponse, name: str) -> Rows:
        return [build_container_row(container, name, now, no_trunc) for container in response.containers]

    list_command = ListCommand(
        fetch_containers,
        build_rows,
        lambda response: [to_plain(item) for item in response.containers],
        "containers",
        choose_layout,
    )
    list_command.run(context, selector, output)


def build_container_row(container: docker_pb2.DockerContainer, node: str, now: float, no_trunc: bool) -> TemplateRow:
    """Build the template fields that docker/cli provides for a container, plus the `Node` and `Fairlead` fields."""
    command = container.command if no_trunc else units.ellipsize(container.command, 20)
    mounts = list(container.mounts) if no_trunc else [units.ellipsize(mount, 15) for mount in container.mounts]
    return TemplateRow(
        ID=container.id if no_trunc else units.shorten_id(container.id),
        # Names with a slash are legacy links, which only --no-trunc shows.
        Names=",".join(name for name in container.names if no_trunc or "/" not in name),
        Image=_format_image_name(container, no_trunc),
        Command=units.quote_go_string(command),
        CreatedAt=units.format_go_time(container.created),
        RunningFor=units.format_time_ago(container.created, now),
        Ports=format_ports(container.ports),
        State=container.state,
        Status=container.status,
        HealthStatus=_parse_health_status(container.status),
        Platform=container.platform,
        Size=_format_container_size(container),
        Labels=",".join(f"{key}={value}" for key, value in sorted(container.labels.items())),
        Label=lambda name: container.labels.get(name, ""),
        Mounts=",".join(mounts),
        LocalVolumes=str(_count_local_volumes(container)),
        Networks=",".join(container.networks),
        IPAddresses=[_parse_network_address(item) for item in container.addresses],
        Node=node,
        Fairlead=container.fairlead,
    )


def _format_image_name(container: docker_pb2.DockerContainer, no_trunc: bool) -> str:
    """Return the IMAGE cell of `docker ps`: a shortened ID, or the reference without its digest."""
    if not container.image:
        return "<no image>"
    if no_trunc:
        return container.image
    identifier = units.shorten_id(container.image_id)
    if identifier == units.shorten_id(container.image):
        return identifier
    reference = references.split_reference(container.image)
    return f"{reference.repository}:{reference.tag}" if reference.tag else reference.repository


def _count_local_volumes(container: docker_pb2.DockerContainer) -> int:
    """Return the number of a container's volumes that use the local driver.

    Older agents do not report drivers, so all volumes are counted for them.
    """
    if container.HasField("local_volumes"):
        return container.local_volumes
    return sum(not mount.startswith("/") for mount in container.mounts)


def _parse_network_address(text: str) -> GoStringer:
    """Convert "NETWORK/IP" to a template value with `Network` and `IP` fields."""
    network, _, address = text.rpartition("/")
    return GoStringer(text, Network=network, IP=address)


def _parse_health_status(status: str) -> str:
    """Extract the health from a status such as "Up 5 minutes (healthy)".

    Older Docker Engines report it nowhere else.
    """
    match = re.search(r"\((?:health: )?(starting|healthy|unhealthy)\)$", status)
    return match[1] if match else ""


def _format_container_size(container: docker_pb2.DockerContainer) -> str:
    """Return the SIZE cell of `docker ps`: the writable layer's size, and the virtual size if it is known."""
    writable = units.format_decimal_size(container.size_rw)
    total = units.format_decimal_size(container.size_root_fs)
    return f"{writable} (virtual {total})" if container.size_root_fs > 0 else writable
