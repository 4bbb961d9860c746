"""The detail screens of `fairlead fleet top`: a node with its components, and a component's log."""

from __future__ import annotations

import asyncio
import time
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.binding import BindingType
from textual.screen import Screen
from textual.widgets import Footer, Log, Static

from fairlead.api.v1 import docker_pb2, nodes_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.render.nodes import format_node
from fairlead_cli.top.table import TextTable, render_cell
from fairlead_wire.display.formatting import format_time_ago, get_short_name, strip_controls
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.docker_frames import LogLineDecoder

REFRESH_INTERVAL_SECONDS = 3.0
INITIAL_LOG_LINES = 500
MAX_LOG_LINES = 10_000
_BACK = ("escape", "app.pop_screen", "Back")


class NodeScreen(Screen[None]):
    """The screen that shows one node and its components."""

    BINDINGS: ClassVar[list[BindingType]] = [_BACK, ("l", "open_log", "Log")]

    def __init__(self, client: Client, node: str) -> None:
        super().__init__()
        self._client = client
        self._node_name = node
        self._header = Static(id="head")
        self._table = TextTable()

    def compose(self) -> ComposeResult:
        """Lay out the header, the component table and the footer."""
        yield from (self._header, self._table, Footer())

    def on_mount(self) -> None:
        """Create the table columns and start polling the node."""
        self._table.add_columns("COMPONENT", "STATE", "SINCE", "RESTARTS", "MESSAGE")
        self.run_worker(self._poll_node())

    async def _poll_node(self) -> None:
        """Refresh the node's details periodically, and show any error in the header."""
        while True:
            try:
                await self._refresh_node()
            except FairleadError as error:
                self._header.update(Text(strip_controls(str(error)), "bold white on red"))
            await asyncio.sleep(REFRESH_INTERVAL_SECONDS)

    async def _refresh_node(self) -> None:
        """Fetch the node and its components, and update the screen."""
        client = self._client
        name = self._node_name
        now = time.time()
        node = (await client.call(client.nodes.GetNode, nodes_pb2.GetNodeRequest(name=f"nodes/{name}"))).node
        components = (await get_cluster(client, get_short_name(node.cluster))).components if node.cluster else ()
        rows = [
            (
                component.component,
                component.state,
                format_time_ago(component.since, now),
                str(component.restarts),
                component.message,
            )
            for component in components
            if component.node == name
        ]
        self._header.update(render_cell(format_node(node, now)))
        cursor_row = self._table.cursor_row
        self._table.clear()
        for row in rows:
            self._table.add_text_row(row)
        self._table.move_cursor(row=cursor_row)

    def on_data_table_row_selected(self) -> None:
        """Open the log of the selected component."""
        self.action_open_log()

    def action_open_log(self) -> None:
        """Open the log of the selected component, or of the agent if the node has no components."""
        component = self._table.get_row_at(self._table.cursor_row)[0].plain if self._table.row_count else "agent"
        self.app.push_screen(LogScreen(self._client, self._node_name, component))


class LogScreen(Screen[None]):
    """The screen that follows the log of one component on a node."""

    BINDINGS: ClassVar[list[BindingType]] = [_BACK]

    def __init__(self, client: Client, node: str, component: str) -> None:
        super().__init__()
        self._client = client
        self._title = strip_controls(f"{component} on {node}")
        self._request = docker_pb2.ReadLogsRequest(
            node=f"nodes/{node}", container=f"fairlead-{component}", follow=True, tail=INITIAL_LOG_LINES
        )
        self._header = Static(Text(self._title, "bold"), id="head")
        self._log_view = Log(max_lines=MAX_LOG_LINES)

    def compose(self) -> ComposeResult:
        """Lay out the header, the log view and the footer."""
        yield from (self._header, self._log_view, Footer())

    def on_mount(self) -> None:
        """Start following the log."""
        self.run_worker(self._follow_log())

    async def _follow_log(self) -> None:
        """Stream the component's log into the view, and show in the header why the stream ended."""
        lines = LogLineDecoder()
        end_message = "The container stopped or was replaced."
        try:
            async for response in self._client.stream(self._client.docker.ReadLogs, self._request):
                self._log_view.write_lines(lines.feed(response))
        except FairleadError as error:
            end_message = str(error)
        self._log_view.write_lines(lines.get_partial_line())
        self._header.update(Text.assemble((f"{self._title}: ", "bold"), (strip_controls(end_message), "red")))
