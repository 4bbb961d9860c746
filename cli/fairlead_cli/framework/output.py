"""Prints the result of a command in the format that --output selects."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import Annotated, Any, NoReturn

import typer

from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import format_json, format_json_line, format_yaml


class OutputFormat(StrEnum):
    """The output formats for a single result."""

    TABLE = "table"
    JSON = "json"
    YAML = "yaml"


class ListFormat(StrEnum):
    """The output formats for a list."""

    TABLE = "table"
    WIDE = "wide"
    NAME = "name"
    JSON = "json"
    YAML = "yaml"


OutputOption = Annotated[OutputFormat, typer.Option("--output", "-o", help="Output format.")]
ListOutputOption = Annotated[ListFormat, typer.Option("--output", "-o", help="Output format.")]


def print_result(output: OutputFormat, data: Any, text: Callable[[], str]) -> None:
    """Print `data` as JSON or YAML, or the result of `text` for the table format."""
    print_out(text() if output is OutputFormat.TABLE else format_document(output, data))


def exit_with_preview(output: OutputFormat, data: Any, *lines: str) -> NoReturn:
    """Print the result of --dry-run and exit, so that the change cannot follow."""
    print_result(output, data, lambda: "\n".join((*lines, "", "This was a dry run. Nothing was changed.")))
    raise typer.Exit


def choose_writer(output: OutputFormat) -> Callable[[str], None]:
    """Return the function that prints text for users. It keeps JSON or YAML on stdout valid."""
    return print_out if output is OutputFormat.TABLE else print_err


def print_document(output: OutputFormat, data: Any) -> None:
    """Print `data` if the format is JSON or YAML, for commands that print their text while they work."""
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, data))


def print_list(output: ListFormat, data: Any, names: Iterable[str], table: Callable[[bool], str]) -> None:
    """Print a list as a table, as names, or as JSON or YAML.

    `names` are printed one per line, in the form that commands accept. `table` receives whether the wide format is
    selected.
    """
    if output is ListFormat.NAME:
        for name in names:
            print_out(name)
    elif output in (ListFormat.TABLE, ListFormat.WIDE):
        print_out(table(output is ListFormat.WIDE))
    else:
        print_out(format_document(OutputFormat(output.value), data))


def format_document(output: OutputFormat, data: Any) -> str:
    """Serialize data as a YAML or JSON document."""
    return format_yaml(data) if output is OutputFormat.YAML else format_json(data)


def format_stream_item(output: OutputFormat, data: Any) -> str:
    """Serialize one item of a stream as a line of JSON or as a YAML document with a separator."""
    return f"---\n{format_yaml(data)}" if output is OutputFormat.YAML else format_json_line(data)
