"""`fairlead docker events`: streams Docker Engine events from nodes."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Sequence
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
from fairlead_cli.docker.command import docker_command
from fairlead_cli.docker.filters import Filters, parse_filters
from fairlead_cli.docker.formatting.json_indent import parse_docker_json
from fairlead_cli.docker.formatting.units import format_rfc3339
from fairlead_cli.docker.template.evaluator import GoTemplate
from fairlead_cli.docker.time_options import parse_time_option
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.console import write_out
from fairlead_cli.render.plain_values import format_json_line

# Fields that an event may omit. The legacy field names exist only for containers and images.
OPTIONAL_FIELDS = dict.fromkeys(("status", "id", "ID", "Status", "from", "From", "scope", "Scope", "Node"))
NANOSECONDS_PER_SECOND = 10**9

app = create_command_app()


@docker_command(
    app,
    "fairlead docker events --node web-1",
    "fairlead docker events --all -f event=die -f event=oom",
    "fairlead docker events --node web-1 --since 1h --until 0s",
    "fairlead docker events --all --format '{{.Node}} {{.Action}} {{.Actor.Attributes.name}}' -f type=container",
)
def events(
    context: typer.Context,
    since: Annotated[
        str,
        typer.Option(
            "--since", metavar="TIME", help="Show events after this time: a duration such as 10m, or a timestamp."
        ),
    ] = "",
    until: Annotated[
        str, typer.Option("--until", metavar="TIME", help="Stop at this time: a duration such as 10m, or a timestamp.")
    ] = "",
    filter_texts: Filters = None,
    format_text: Annotated[
        str, typer.Option("--format", metavar="FORMAT", help="Output format: json or a Go template.")
    ] = "",
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Stream Docker events from nodes.

    Works like `docker events`. Press Ctrl-C to stop. With -o json, each line is a JSON object that includes the node
    name.
    """
    now = time.time()
    selector = build_selector(node, cluster, all_nodes)
    request = docker_pb2.WatchDockerEventsRequest(
        since=parse_time_option(since, now, "--since"),
        until=parse_time_option(until, now, "--until"),
        filters=parse_filters(filter_texts),
    )
    template = GoTemplate("{{json .}}" if format_text == "json" else format_text) if format_text else None

    async def watch_all_nodes(client: Client) -> bool:
        nodes = await resolve_nodes(client, selector)
        formatter = _format_event_json if output is BasicFormat.JSON else _build_event_formatter(nodes, template)
        failed = False
        async for batch in fanout.stream_outcomes(
            nodes, lambda name: _print_node_events(client, name, request, formatter), grace=0
        ):
            failed |= fanout.show_failures(batch)
        return failed

    fanout.exit_if_failed(run_with_client(context, watch_all_nodes))


async def _print_node_events(
    client: Client, node: str, request: docker_pb2.WatchDockerEventsRequest, formatter: Callable[[str, Any], str]
) -> None:
    """Print the Docker Engine events of one node as they arrive."""
    node_request = docker_pb2.WatchDockerEventsRequest(node=to_node_resource(node))
    node_request.MergeFrom(request)
    async for lines in _read_event_lines(client, node_request):
        write_out("".join(formatter(node, parse_docker_json(line)) + "\n" for line in lines))


async def _read_event_lines(
    client: Client, node_request: docker_pb2.WatchDockerEventsRequest
) -> AsyncIterator[Sequence[bytes]]:
    """Yield the complete lines in each block of a node's event stream."""
    partial_line = b""
    async for response in client.stream(client.docker.WatchDockerEvents, node_request):
        *complete_lines, partial_line = (partial_line + response.data).split(b"\n")
        if lines := [line for line in complete_lines if line.strip()]:
            yield lines


def _format_event_json(node: str, event: Any) -> str:
    """Format a Docker event and its node's name as one line of JSON."""
    return format_json_line({"node": node, "event": event})


def _build_event_formatter(nodes: Sequence[str], template: GoTemplate | None) -> Callable[[str, Any], str]:
    """Return a function that formats a node's event as text.

    With several nodes, each line starts with the node name, unless the template already shows it.
    """
    multi_node = len(nodes) > 1
    prefix = fanout.NodePrefix(nodes if template is None or not {"", "Node"} & template.list_used_fields() else [])

    def format_node_event(node: str, event: Any) -> str:
        if template is None:
            return prefix.prepend(node, format_docker_event(event))
        fields = {"Node": node, **event} if multi_node or "Node" in template.list_used_fields() else event
        return prefix.prepend(node, template.render(fields, OPTIONAL_FIELDS))

    return format_node_event


def format_docker_event(event: Any) -> str:
    """Format an event like docker/cli: time, type, action, ID and sorted attributes."""
    actor = event.get("Actor") or {}
    timestamp = ""
    if nano := event.get("timeNano"):
        timestamp = format_rfc3339(nano // NANOSECONDS_PER_SECOND, nano % NANOSECONDS_PER_SECOND) + " "
    elif seconds := event.get("time"):
        timestamp = format_rfc3339(seconds, 0) + " "
    attributes = ", ".join(f"{key}={value}" for key, value in sorted((actor.get("Attributes") or {}).items()))
    text = f"{timestamp}{event.get('Type', '')} {event.get('Action', '')} {actor.get('ID', '')}"
    return f"{text} ({attributes})" if attributes else text
