"""The main screen of `fairlead fleet top`: current problems and a table of all nodes."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import ClassVar

from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.screen import Screen
from textual.widgets import Footer, Input, Static

from fairlead.api.v1 import fleet_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.top.node import LogScreen, NodeScreen
from fairlead_cli.top.table import TextTable
from fairlead_wire.display.backups import describe_current_phase
from fairlead_wire.display.component_counts import describe_counts
from fairlead_wire.display.fleet_summary import (
    COLUMNS,
    FleetSummary,
    describe_change,
    format_count,
    format_node_row,
    group_concerns,
    matches_query,
)
from fairlead_wire.display.formatting import get_short_name, strip_controls
from fairlead_wire.errors import FairleadError, Unreachable

MAX_PROBLEMS = 4
MAX_ROWS = 1000
RETRY_INTERVAL_SECONDS = 1.0


class FleetScreen(Screen[None]):
    """The screen that shows the fleet's problems and a searchable, sortable node table."""

    AUTO_FOCUS = "DataTable"
    BINDINGS: ClassVar[list[BindingType]] = [
        ("slash", "find", "Search"),
        ("e", "only_unhealthy", "Unhealthy only"),
        ("s", "sort", "Sort"),
        ("d", "open('details')", "Details"),
        ("l", "open('log')", "Agent log"),
        Binding("escape", "clear", "Clear filters", show=False),
    ]

    def __init__(self, client: Client, search_text: str, unhealthy_only: bool) -> None:
        super().__init__()
        self._client = client
        self._unhealthy_only = unhealthy_only
        self._sort_column = "state"
        self._survey: FleetSummary | None = None
        self._connection_error = ""
        self._rows: dict[str, tuple[str, ...]] = {}
        self._header = Static(id="head")
        self._table = TextTable()
        self._search_input = Input(search_text, placeholder="Press / to search by name, state or label", compact=True)

    def compose(self) -> ComposeResult:
        """Lay out the header, the search field, the node table and the footer."""
        yield from (self._header, self._search_input, self._table, Footer())

    def on_mount(self) -> None:
        """Create the table columns and start watching the fleet."""
        for column in COLUMNS:
            self._table.add_column(column.upper(), key=column)
        self._redraw()
        self.run_worker(self._watch_fleet())

    async def _watch_fleet(self) -> None:
        """Redraw on each fleet update, and reconnect when the controller is unreachable."""
        while True:
            try:
                async for update in self._client.stream(self._client.fleet.WatchFleet, fleet_pb2.WatchFleetRequest()):
                    self._survey = (self._survey or FleetSummary()).apply_update(update)
                    self._connection_error = ""
                    self._redraw()
            except Unreachable as error:
                detail = f"Showing data last updated at {time.strftime('%H:%M')}." if self._survey else error.next_step
                self._connection_error = self._connection_error or f"{error.message} {detail} Retrying."
                self._redraw()
            except FairleadError as error:
                self.app.exit(error)
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    def _redraw(self) -> None:
        """Update the header and the node table from the latest fleet status."""
        survey = self._survey or FleetSummary()
        candidates = (
            {name for concern in survey.concerns for name in concern.nodes} if self._unhealthy_only else survey.nodes
        )
        matching = [
            node
            for name, node in survey.nodes.items()
            if name in candidates and matches_query(node, self._search_input.value)
        ]
        self._update_table(
            {
                cells[0]: cells
                for cells in map(format_node_row, sorted(matching, key=COLUMNS[self._sort_column])[:MAX_ROWS])
            }
        )
        lines = [(self._connection_error, "bold white on red")] if self._connection_error else []
        lines += _build_header_lines(survey) if self._survey else [("Connecting to the controller…", "dim")]
        limit_note = f" (showing the first {MAX_ROWS:,})" if len(matching) > MAX_ROWS else ""
        lines += [
            (
                f"\n{format_count(len(matching), 'unhealthy node' if self._unhealthy_only else 'node')}{limit_note}, "
                f"sorted by {self._sort_column}",
                "dim",
            )
        ]
        self._header.update(Text("\n").join(Text(strip_controls(line), style) for line, style in lines))
        self._table.set_class(bool(self._connection_error), "stale")

    def _update_table(self, rows: dict[str, tuple[str, ...]]) -> None:
        """Replace the table's rows, keeping the cursor on the selected node even if it moves."""
        table = self._table
        selected = self._get_selected_node()
        if [*rows] == [*self._rows]:
            for name, cells in rows.items():
                for column_index, (cell, previous) in enumerate(zip(cells, self._rows[name], strict=True)):
                    if cell != previous:
                        table.set_text(name, column_index, cell)
        else:
            table.clear()
            for name, cells in rows.items():
                table.add_text_row(cells, key=name)
            table.move_cursor(row=[*rows].index(selected) if selected in rows else 0)
        self._rows = rows

    def _get_selected_node(self) -> str:
        """Return the name of the node under the table's cursor, or an empty string if the table is empty."""
        return [*self._rows][self._table.cursor_row] if self._rows else ""

    def on_input_changed(self) -> None:
        """Filter the table as the search text changes."""
        self._redraw()

    def on_input_submitted(self) -> None:
        """Move the focus from the search field to the table."""
        self._table.focus()

    def on_data_table_row_selected(self) -> None:
        """Open the details of the selected node."""
        self.action_open("details")

    def action_open(self, view: str) -> None:
        """Open the selected node's details, or its agent log if `view` is "log"."""
        if node := self._get_selected_node():
            self.app.push_screen(
                LogScreen(self._client, node, "agent") if view == "log" else NodeScreen(self._client, node)
            )

    def action_find(self) -> None:
        """Move the focus to the search field."""
        self._search_input.focus()

    def action_clear(self) -> None:
        """Clear all filters."""
        self._search_input.value = ""
        self._unhealthy_only = False
        self._table.focus()
        self._redraw()

    def action_only_unhealthy(self) -> None:
        """Toggle between all nodes and only unhealthy nodes."""
        self._unhealthy_only = not self._unhealthy_only
        self._redraw()

    def action_sort(self) -> None:
        """Sort the table by the next column."""
        columns = [*COLUMNS]
        self._sort_column = columns[(columns.index(self._sort_column) + 1) % len(columns)]
        self._redraw()


def _build_header_lines(survey: FleetSummary) -> list[tuple[str, str]]:
    """Return the text and style of each line of the fleet summary."""
    lines = [(survey.headline, "bold"), (survey.subline, "")]
    problems = group_concerns(survey.concerns)
    lines += [
        (f"Components of cluster {get_short_name(cluster.name)}: {describe_counts(cluster.component_counts)}", "")
        for cluster in [item for item in survey.clusters if item.component_counts.unknown][:MAX_PROBLEMS]
    ]
    for problem in problems[:MAX_PROBLEMS]:
        lines += [(f"Warning: {problem.message}", "yellow") if problem.is_warning else (problem.message, "red")]
        lines += [(f"  → {problem.concern.cure}", "dim")] if problem.concern.cure else []
    if more := len(problems[MAX_PROBLEMS:]):
        lines += [(f"{more} more not shown. Run `fairlead status` to list all problems.", "dim")]
    return lines + [(_describe_progress(change), "yellow") for change in survey.changes]


def _describe_progress(change: fleet_pb2.Change) -> str:
    """Return the title of a running operation, with its current phase or the number of finished steps."""
    progress = describe_current_phase(change.operation) or f"{change.done_steps} of {change.steps} steps done"
    return f"{describe_change(change.operation)}: {progress}"


class TopApp(App[FairleadError]):
    """The Textual application of `fairlead fleet top`.

    It exits with the fatal error, or with None.
    """

    TITLE = "fairlead fleet top"
    ENABLE_COMMAND_PALETTE = False
    CSS = """
    Screen { overflow: hidden; }
    #head { padding: 0 1; max-height: 70%; }
    Input { margin: 0 1; }
    DataTable { height: 1fr; }
    .stale { opacity: 50%; }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        ("question_mark", "keys", "Help"),
        ("q", "quit", "Quit"),
        Binding("ctrl+c", "quit", "Quit", show=False, priority=True),
    ]

    def __init__(self, client: Client, search_text: str = "", unhealthy_only: bool = False) -> None:
        super().__init__()
        self._create_main_screen = partial(FleetScreen, client, search_text, unhealthy_only)

    def get_default_screen(self) -> Screen[None]:
        """Create the fleet screen, which is shown first."""
        return self._create_main_screen()

    def action_keys(self) -> None:
        """Toggle the key bindings help panel."""
        if self.screen.query("HelpPanel"):
            self.action_hide_help_panel()
        else:
            self.action_show_help_panel()
