"""`fairlead docker logs`: prints container logs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Annotated, Any, Protocol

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
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.streams import OutputSink
from fairlead_cli.docker.time_options import parse_time_option
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.plain_values import format_json_line
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.docker_frames import STDERR, STDOUT, OutputDecoder

ALL_LINES = -1
_STREAM_NAMES = {STDOUT: "stdout", STDERR: "stderr"}

app = create_command_app()


class LogWriter(Protocol):
    """Receives the log output of one node."""

    def write(self, stream: int, data: bytes) -> None:
        """Write data of the container's stdout or stderr stream."""

    def close(self) -> None:
        """Write the container log output that is still buffered."""


@docker_command(
    app,
    "fairlead docker logs --node web-1 shop",
    "fairlead docker logs -f --tail 100 --node web-1 shop",
    "fairlead docker logs -t --since 10m --cluster main fairlead-kubelet    # all nodes of the cluster",
    "fairlead docker logs --since 2026-11-26T15:00:00Z --until 2026-11-26T16:00:00Z --node web-1 shop",
)
def logs(
    context: typer.Context,
    container: Annotated[str, typer.Argument(metavar="CONTAINER", help="Container name or ID.")],
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep streaming new log lines.")] = False,
    tail: Annotated[
        str, typer.Option("--tail", "-n", metavar="LINES|all", help="Number of most recent lines to show.")
    ] = "all",
    since: Annotated[
        str,
        typer.Option(
            "--since", metavar="TIME", help="Show logs after this time: a duration such as 10m, or a timestamp."
        ),
    ] = "",
    until: Annotated[
        str,
        typer.Option(
            "--until", metavar="TIME", help="Show logs before this time: a duration such as 10m, or a timestamp."
        ),
    ] = "",
    timestamps: Annotated[bool, typer.Option("--timestamps", "-t", help="Prefix each line with a timestamp.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Show the logs of a container.

    Works like `docker logs`: the container's stderr is written to stderr. If you select more than one node, each line
    starts with the node name. With -o json, each line is a JSON object that includes the node name and the stream
    (stdout or stderr).
    """
    now = time.time()
    selector = build_selector(node, cluster, all_nodes)
    request = docker_pb2.ReadLogsRequest(
        container=container,
        follow=follow,
        tail=parse_tail(tail),
        since=parse_time_option(since, now, "--since"),
        until=parse_time_option(until, now, "--until"),
        timestamps=timestamps,
    )

    async def read_from_selected_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, selector)
        create_writer = _build_writer_factory(nodes, output)
        failed = False
        async for batch in fanout.stream_outcomes(
            nodes, lambda name: _copy_node_logs(client, name, request, create_writer(name)), grace=0
        ):
            failed |= fanout.show_failures(batch)
        return failed

    fanout.exit_if_failed(run_with_client(context, read_from_selected_nodes))


def parse_tail(text: str) -> int:
    """Parse a `--tail` value into a line count.

    "all" and negative numbers mean all lines, as in Docker. Raises Invalid for any other text.
    """
    if text == "all" or text.removeprefix("-").isdecimal():
        return ALL_LINES if text == "all" else max(int(text), ALL_LINES)
    raise Invalid(
        f"Invalid --tail value {text!r}: expected a number of lines.", "Use a value such as --tail 100 or --tail all."
    )


def _build_writer_factory(nodes: Sequence[str], output: BasicFormat) -> Callable[[str], LogWriter]:
    """Return a function that creates the writer for one node's container logs: plain, node-prefixed or JSON."""
    sink = OutputSink.from_stdio()
    prefix = fanout.NodePrefix(nodes)
    if output is BasicFormat.JSON:
        return lambda node: _PerStreamWriter(lambda stream: _JsonLineWriter(node, stream, sink.write))
    if len(nodes) == 1:
        return lambda node: sink
    return lambda node: _PerStreamWriter(
        lambda stream: fanout.LinePrefixer(prefix(node).encode(), lambda data: sink.write(stream, data))
    )


async def _copy_node_logs(client: Client, node: str, request: docker_pb2.ReadLogsRequest, writer: LogWriter) -> None:
    """Stream a container's log from one node to the writer."""
    node_request = docker_pb2.ReadLogsRequest(node=to_node_resource(node))
    node_request.MergeFrom(request)
    frames = OutputDecoder(writer.write, terminal=False)
    try:
        async for response in client.stream(client.docker.ReadLogs, node_request):
            if response.HasField("terminal"):
                frames = OutputDecoder(writer.write, response.terminal)
            else:
                frames.feed(response.data)
        frames.close()
    finally:
        writer.close()


class _LineWriter(Protocol):
    """Splits blocks of one output stream into lines and writes them."""

    def feed(self, block: bytes) -> None:
        """Write the complete lines in a block of container log output, and buffer the rest."""

    def close(self) -> None:
        """Write the last line of a container's log stream if it has no trailing newline."""


class _PerStreamWriter:
    """Routes stdout and stderr to separate line writers."""

    def __init__(self, create_writer: Callable[[int], _LineWriter]) -> None:
        self._lines = {stream: create_writer(stream) for stream in (STDOUT, STDERR)}

    def write(self, stream: int, data: bytes) -> None:
        """Pass data to the line writer of its stream."""
        self._lines.get(stream, self._lines[STDERR]).feed(data)

    def close(self) -> None:
        """Flush the line writers of a container's stdout and stderr."""
        for line_writer in self._lines.values():
            line_writer.close()


class _JsonLineWriter:
    """Writes each log line as a JSON object with its node and stream."""

    def __init__(self, node: str, stream: int, write: Callable[[int, bytes], None]) -> None:
        self._common_fields: dict[str, Any] = {"node": node, "stream": _STREAM_NAMES[stream]}
        self._write = write
        self._lines = fanout.LinePrefixer(b"", self._write_json_lines)

    def feed(self, block: bytes) -> None:
        """Write the complete lines in a block of container log output as JSON, and buffer the rest."""
        self._lines.feed(block)

    def close(self) -> None:
        """Write the last container log line as JSON if it has no trailing newline."""
        self._lines.close()

    def _write_json_lines(self, complete_lines: bytes) -> None:
        """Write each container log line to stdout as a JSON object with its node and stream."""
        texts = complete_lines.decode(errors="replace").split("\n")[:-1]
        json_lines = "".join(
            format_json_line({**self._common_fields, "line": text.removesuffix("\r")}) + "\n" for text in texts
        )
        self._write(STDOUT, json_lines.encode())
