"""`fairlead cluster events`: lists and follows events with their causes."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import events_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import ClusterFilter, create_command_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document, format_stream_item
from fairlead_cli.render.console import colorize, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import format_local_time
from fairlead_wire.display.log_excerpts import indent_excerpt

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead cluster events --cluster main --without docker-called",
        "fairlead cluster events --follow --node web-1",
        "fairlead cluster events --follow -o json | jq -r .message",
    )
)
def events(
    context: typer.Context,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", "-F", help="Stream new events until you press Ctrl-C.")
    ] = False,
    cluster: ClusterFilter = "",
    node: Annotated[str, typer.Option("--node", metavar="NODE", help="Show only events for this node.")] = "",
    kind: Annotated[
        list[str] | None, typer.Option("--kind", metavar="KIND", help="Show only events of this kind. Can be repeated.")
    ] = None,
    without: Annotated[
        list[str] | None, typer.Option("--without", metavar="KIND", help="Hide events of this kind. Can be repeated.")
    ] = None,
    last: Annotated[
        int, typer.Option("--last", "-n", min=1, max=1000, help="Number of most recent events to show.")
    ] = 50,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List events and their causes, oldest first.

    With -o json, the output is an array, or one object per line with --follow.
    """

    async def work(client: Client) -> None:
        latest_id = await _fetch_latest_event_id(client) if follow else 0
        request = events_pb2.ListEventsRequest(
            cluster=cluster, node=node, page_size=last, kinds=kind, except_kinds=without
        )
        recent = (await client.call(client.events.ListEvents, request)).events
        if output is not OutputFormat.TABLE and not follow:
            print_out(format_document(output, [to_plain(event) for event in recent]))
            return
        format_line = (
            format_event if output is OutputFormat.TABLE else lambda event: format_stream_item(output, to_plain(event))
        )
        for event in recent:
            print_out(format_line(event))
        if follow:
            after = max(latest_id, *(event.id for event in recent)) if recent else latest_id
            watch = events_pb2.WatchEventsRequest(
                cluster=cluster, node=node, after_id=after, kinds=kind, except_kinds=without
            )
            async for response in client.following(client.events.WatchEvents, watch, _resume_after_event):
                print_out(format_line(response.event))

    run_with_client(context, work)


def _resume_after_event(request: events_pb2.WatchEventsRequest, response: events_pb2.WatchEventsResponse) -> None:
    """Update the watch request to continue after the received event."""
    request.after_id = response.event.id


async def _fetch_latest_event_id(client: Client) -> int:
    """Return the ID of the latest event of any kind, or 0.

    A watch that starts there misses no event, even if the filtered list before it is empty.
    """
    latest = (await client.call(client.events.ListEvents, events_pb2.ListEventsRequest(page_size=1))).events
    return latest[-1].id if latest else 0


def format_event(event: events_pb2.Event) -> str:
    """Format an event as one line, with its cause and the user who triggered it. A log that it quotes follows."""
    location = " ".join(part for part in (event.cluster, event.node, event.component) if part)
    cause = colorize(f" (caused by #{event.cause_id})", "dim") if event.cause_id else ""
    principal = f" [{event.principal}]" if event.principal not in ("", "fairlead") else ""
    head = colorize(f"#{event.id} {format_local_time(event.time)}", "dim")
    message, margin, log = indent_excerpt(event.message).partition("\n")
    return f"{head}  {event.kind}  {f'{location}: ' if location else ''}{message}{principal}{cause}{margin}{log}"
