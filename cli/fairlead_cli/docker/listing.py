"""Prints lists of Docker objects from several nodes as tables, templates, IDs or JSON."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any

import typer

from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import NodeSelector, resolve_nodes
from fairlead_cli.docker import fanout
from fairlead_cli.docker.formatting.tabwriter import align_columns
from fairlead_cli.docker.template.evaluator import GoTemplate, TemplateRow
from fairlead_cli.docker.template.functions import HEADER_FUNCTIONS
from fairlead_cli.framework.options import BasicFormat, run_with_client
from fairlead_cli.render.console import write_out
from fairlead_cli.render.plain_values import format_json
from fairlead_wire.protocol.docker_calls import RESPONSE_TIMEOUT_SECONDS

Rows = Sequence[TemplateRow]
# Docker may have to measure the size of every container.
LIST_TIMEOUT_SECONDS = 300.0 + RESPONSE_TIMEOUT_SECONDS

FormatOption = Annotated[
    str,
    typer.Option(
        "--format",
        metavar="FORMAT",
        help="Output format: table, json, a Go template, or `table TEMPLATE`. Default: table.",
    ),
]


@dataclass(frozen=True)
class RowLayout:
    """The output format of a list: the template for one row, whether it is a table, and the column headers."""

    template: GoTemplate
    table: bool
    headers: TemplateRow


def build_layout(format_text: str, columns: str, headers: Mapping[str, Any], multi_node: bool) -> RowLayout:
    """Build the row layout for a --format value, which is empty for the default.

    `columns` is the template of the default table. With `multi_node`, a NODE column is added in front.
    """
    text = format_text or "table"
    table = text.startswith("table")
    if table:
        text = text.removeprefix("table").strip(" ") or columns
    text = "{{json .}}" if text == "json" else text.replace("\\t", "\t").replace("\\n", "\n")
    if multi_node and not {"", "Node"} & GoTemplate(text).list_used_fields():
        text = "{{.Node}}" + ("\t" if table else " ") + text
    return RowLayout(
        GoTemplate(text), table, TemplateRow(headers, Node="NODE", Label=lambda name: name.rpartition(".")[2])
    )


class RowPrinter:
    """Formats batches of rows as they arrive, aligning each batch with the earlier ones."""

    def __init__(self, row_layout: RowLayout) -> None:
        self._layout = row_layout
        self._lines = (
            [row_layout.template.render(row_layout.headers, functions=HEADER_FUNCTIONS)] if row_layout.table else []
        )
        self._printed = 0

    def add(self, rows: Rows) -> str:
        """Add rows and return the new text to print, including its final newline."""
        self._lines += [self._layout.template.render(row) for row in rows]
        text = "".join(f"{line}\n" for line in self._lines)
        if not self._layout.table:
            self._lines = []
            return text
        lines = align_columns(text).split("\n")
        new_lines = lines[self._printed :]
        self._printed = len(lines) - 1
        return "\n".join(new_lines)


@dataclass(frozen=True)
class ListCommand:
    """A command that fetches a list of Docker objects from each node and prints it.

    `fetch` returns a node's protobuf or JSON response. `build_rows` converts a response and the node name to rows.
    `to_json` converts a response for `-o json`, where it appears under `key`.
    """

    fetch: Callable[[Client, str], Awaitable[Any]]
    build_rows: Callable[[Any, str], Rows]
    to_json: Callable[[Any], Any]
    key: str
    choose_layout: Callable[[bool, Rows], RowLayout]

    def run(self, context: typer.Context, selector: NodeSelector, output: BasicFormat) -> None:
        """Fetch the list from the selected nodes and print it.

        Raises typer.Exit(1) if any node fails.
        """

        async def list_on_nodes(client: Client) -> bool:
            nodes = await resolve_nodes(client, selector)
            print_list = self._print_json if output is BasicFormat.JSON else self._print_text
            return await print_list(client, nodes)

        fanout.exit_if_failed(run_with_client(context, list_on_nodes))

    async def _print_text(self, client: Client, nodes: Sequence[str]) -> bool:
        """Print each node's rows as they arrive, and return whether any node failed."""
        printer: RowPrinter | None = None
        failed = False
        async for batch in fanout.stream_outcomes(nodes, lambda node: self.fetch(client, node)):
            rows = [
                row
                for outcome in batch
                if outcome.value is not None
                for row in self.build_rows(outcome.value, outcome.node)
            ]
            if printer is None and any(outcome.value is not None for outcome in batch):
                printer = RowPrinter(self.choose_layout(len(nodes) > 1, rows))
            if printer is not None:
                write_out(printer.add(rows))
            failed |= fanout.show_failures(batch)
        return failed

    async def _print_json(self, client: Client, nodes: Sequence[str]) -> bool:
        """Print the responses of all nodes as one JSON array, and return whether any node failed."""
        outcomes = await fanout.gather_outcomes(nodes, lambda node: self.fetch(client, node))
        write_out(format_json([self._build_json_entry(outcome) for outcome in outcomes]) + "\n")
        return fanout.show_failures(outcomes)

    def _build_json_entry(self, outcome: fanout.NodeOutcome[Any]) -> dict[str, Any]:
        """Return one node's entry for `-o json`, with its objects or its error."""
        value = None if outcome.value is None else self.to_json(outcome.value)
        return {"node": outcome.node, self.key: value, "error": fanout.error_to_json(outcome.error)}
