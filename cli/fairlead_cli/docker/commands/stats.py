"""`fairlead docker stats`: shows the resource usage of containers."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated, Any

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    NodeSelector,
    build_selector,
    resolve_nodes,
    to_node_resource,
)
from fairlead_cli.docker import fanout
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.formatting.units import format_binary_size, format_decimal_size, shorten_id
from fairlead_cli.docker.listing import FormatOption, ListCommand, RowLayout, RowPrinter, Rows, build_layout
from fairlead_cli.docker.template.evaluator import TemplateRow
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.console import is_terminal, write_out
from fairlead_cli.render.escaping import trusted_sequence
from fairlead_cli.render.plain_values import format_json_line, to_plain

# Docker samples once per second, but nodes do so at different times.
REPAINT_INTERVAL_SECONDS = 0.5
COLUMNS = "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}"
HEADERS = {
    "Container": "CONTAINER",
    "ID": "CONTAINER ID",
    "Name": "NAME",
    "CPUPerc": "CPU %",
    "MemUsage": "MEM USAGE / LIMIT",
    "MemPerc": "MEM %",
    "NetIO": "NET I/O",
    "BlockIO": "BLOCK I/O",
    "PIDs": "PIDS",
}
StatsList = Sequence[docker_pb2.DockerStats]

app = create_command_app()


@docker_command(
    app,
    "fairlead docker stats --node web-1",
    "fairlead docker stats --no-stream --all --format 'table {{.Name}}\\t{{.MemUsage}}'",
    "fairlead docker stats --cluster main fairlead-kubelet fairlead-etcd",
)
def stats(
    context: typer.Context,
    containers: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CONTAINER]...", help="Container names or IDs. Default: all running containers."),
    ] = None,
    once: Annotated[bool, typer.Option("--no-stream", help="Print one sample and exit.")] = False,
    no_trunc: Annotated[bool, typer.Option("--no-trunc", help="Do not truncate container IDs.")] = False,
    format_text: FormatOption = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Show the resource usage of containers.

    Works like `docker stats`, and updates until you press Ctrl-C. With -o json, prints one JSON object per line, or a
    single JSON array with --no-stream.
    """
    selector = build_selector(node, cluster, all_nodes)
    request = docker_pb2.WatchStatsRequest(containers=containers or (), once=once)
    layouts = partial(build_layout, format_text, COLUMNS, HEADERS)

    def build_rows(samples: StatsList, name: str) -> Rows:
        return [build_stats_row(sample, name, no_trunc, containers or ()) for sample in samples]

    def convert_to_json(samples: StatsList) -> list[dict[str, Any]]:
        return [to_plain(sample) for sample in samples]

    def create_printer(nodes: Sequence[str]) -> Callable[[str, StatsList], None]:
        return (
            _print_json_line
            if output is BasicFormat.JSON
            else _StatsDisplay(nodes, layouts(len(nodes) > 1), build_rows).show
        )

    if once:
        list_command = ListCommand(
            partial(_fetch_stats_once, request),
            build_rows,
            convert_to_json,
            "stats",
            lambda multi_node, _: layouts(multi_node),
        )
        list_command.run(context, selector, output)
    else:
        _stream_stats(context, selector, request, create_printer)


async def _fetch_stats_once(request: docker_pb2.WatchStatsRequest, client: Client, node: str) -> Any:
    """Fetch the resource usage of the containers on one node as a list, without following it."""
    samples: list[docker_pb2.DockerStats] = []
    async for response in client.stream(client.docker.WatchStats, _build_node_request(request, node)):
        samples += response.stats
    return samples


def _build_node_request(request: docker_pb2.WatchStatsRequest, node: str) -> docker_pb2.WatchStatsRequest:
    """Return a copy of the request that is addressed to one node."""
    node_request = docker_pb2.WatchStatsRequest(node=to_node_resource(node))
    node_request.MergeFrom(request)
    return node_request


def _stream_stats(
    context: typer.Context,
    selector: NodeSelector,
    request: docker_pb2.WatchStatsRequest,
    create_printer: Callable[[Sequence[str]], Callable[[str, StatsList], None]],
) -> None:
    """Print the statistics of the selected nodes continuously until Ctrl-C."""

    async def watch_all_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, selector)
        show = create_printer(nodes)

        async def watch_node(node: str) -> None:
            async for response in client.stream(client.docker.WatchStats, _build_node_request(request, node)):
                show(node, response.stats)

        failed = False
        async for batch in fanout.stream_outcomes(nodes, watch_node, grace=0):
            failed |= fanout.show_failures(batch)
        return failed

    fanout.exit_if_failed(run_with_client(context, watch_all_nodes))


def _print_json_line(node: str, samples: StatsList) -> None:
    """Print one node's statistics as a line of JSON."""
    write_out(format_json_line({"node": node, "stats": [to_plain(sample) for sample in samples]}) + "\n")


class _StatsDisplay:
    """Shows the latest container statistics of all nodes.

    The table is repainted in place on a terminal, and printed repeatedly otherwise.
    """

    def __init__(self, nodes: Sequence[str], row_layout: RowLayout, rows: Callable[[StatsList, str], Rows]) -> None:
        self._nodes = nodes
        self._layout = row_layout
        self._rows = rows
        self._latest: dict[str, StatsList] = {}
        self._last_paint_time = -REPAINT_INTERVAL_SECONDS

    def show(self, node: str, samples: StatsList) -> None:
        """Store a node's latest statistics, and repaint if the repaint interval has passed."""
        self._latest[node] = samples
        if time.monotonic() - self._last_paint_time >= REPAINT_INTERVAL_SECONDS:
            self._last_paint_time = time.monotonic()
            self._paint_table()

    def _paint_table(self) -> None:
        """Print the latest container statistics of all nodes, overwriting the previous table on a terminal."""
        reporting_nodes = [node for node in self._nodes if node in self._latest]
        text = RowPrinter(self._layout).add(
            [row for node in reporting_nodes for row in self._rows(self._latest[node], node)]
        )
        # Clear the end of each line and then everything below, which flickers less than clearing the screen.
        home, clear_line, clear_below = map(trusted_sequence, ("\x1b[H", "\x1b[K", "\x1b[J"))
        write_out(home + text.replace("\n", f"{clear_line}\n") + clear_below if is_terminal() else text)


def build_stats_row(
    stats: docker_pb2.DockerStats, node: str, no_trunc: bool, requested_names: Sequence[str] = ()
) -> TemplateRow:
    """Build the template fields that docker/cli provides for a container's statistics.

    `requested_names` are the container names or IDs from the command line.
    """
    memory_fraction = stats.memory / stats.memory_limit if stats.memory_limit else 0.0
    identifier = stats.id if no_trunc else shorten_id(stats.id)
    return TemplateRow(
        Container=next(
            (name for name in requested_names if name == stats.name or stats.id.startswith(name)), identifier
        ),
        ID=identifier,
        Name=stats.name,
        CPUPerc=f"{stats.cpu * 100:.2f}%",
        MemUsage=f"{format_binary_size(stats.memory)} / {format_binary_size(stats.memory_limit)}",
        MemPerc=f"{memory_fraction * 100:.2f}%",
        NetIO=f"{format_decimal_size(stats.network_in)} / {format_decimal_size(stats.network_out)}",
        BlockIO=f"{format_decimal_size(stats.block_in)} / {format_decimal_size(stats.block_out)}",
        PIDs=str(stats.pids),
        Node=node,
    )
