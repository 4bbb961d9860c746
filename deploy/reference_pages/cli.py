"""Renders the help of every command as one Markdown page."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Iterator
from typing import Any

import typer

from fairlead_agent.app import app as agent_app
from fairlead_cli.main import COMMANDS
from fairlead_cli.main import app as cli_app
from fairlead_controller.app import app as controller_app
from reference_pages.markdown import escape_text, format_table

PROGRAMS = {"fairlead": cli_app, "fairlead-controller": controller_app, "fairlead-agent": agent_app}
INTRODUCTION = """\
# CLI reference

This page lists every command and flag of `fairlead`, `fairlead-controller` and `fairlead-agent`. Each command prints
the same text with `--help`. Every `fairlead` command also accepts `--context`, before or after the subcommand. For
environment variables and exit codes, see [Configuration](configuration.md)."""
PREFORMATTED_MARKER = "\b\n"


def render_cli_reference() -> str:
    """Return the page for all three programs."""
    contexts = (
        context for name, app in PROGRAMS.items() for context in walk_commands(typer.main.get_command(app), name)
    )
    blocks = [INTRODUCTION]
    first_paths: dict[object, str] = {}
    for context in contexts:
        path = context.command_path
        identity = inspect.unwrap(context.command.callback) if not hasattr(context.command, "commands") else path
        blocks.append(f"{'#' * max(2, len(path.split()))} {path}")
        if (first_path := first_paths.setdefault(identity, path)) != path:
            blocks.append(f"Same as {_format_link(first_path, first_path)}.")
        else:
            blocks += _render_command(context)
    return "\n\n".join(blocks) + "\n"


def walk_commands(command: Any, name: str, parent: Any = None) -> Iterator[Any]:
    """Yield a Click context for a command and for each of its visible subcommands, loading lazy ones."""
    context = command.context_class(command, info_name=name, parent=parent, **command.context_settings)
    yield context
    for subcommand_name, listed in getattr(command, "commands", {}).items():
        if not listed.hidden:
            yield from walk_commands(command.resolve_command(context, [subcommand_name])[1], subcommand_name, context)


def _render_command(context: Any) -> Iterator[str]:
    command, path = context.command, context.command_path
    yield from _render_paragraphs(command.help or "")
    yield f"```text\nUsage: {' '.join([path, *command.collect_usage_pieces(context)])}\n```"
    if short_form := _find_short_form(path):
        yield f"Short form: `{short_form}`."
    if subcommands := {name: listed for name, listed in getattr(command, "commands", {}).items() if not listed.hidden}:
        rows = [
            (_format_link(name, f"{path} {name}"), escape_text(listed.get_short_help_str(1000)))
            for name, listed in subcommands.items()
        ]
        yield format_table(("Command", "Description"), rows)
    records = (
        parameter.get_help_record(context)
        for parameter in command.params
        if context.parent is None or "--context" not in parameter.opts
    )
    if rows := [(_format_usage(usage), escape_text(text)) for usage, text in filter(None, records)]:
        yield format_table(("Argument or flag", "Description"), rows)
    yield from _render_paragraphs(command.epilog or "")


def _find_short_form(path: str) -> str:
    """Return the hidden top-level spelling of a nested command, or an empty string."""
    match path.split():
        case ["fairlead", group, name] if name in COMMANDS[group].nested or (group, name) == ("backup", "snapshot"):
            return f"fairlead {name}"
    return ""


def _render_paragraphs(text: str) -> Iterator[str]:
    for paragraph in filter(None, inspect.cleandoc(f"\n{text}").partition("\f")[0].split("\n\n")):
        if not paragraph.startswith(PREFORMATTED_MARKER):
            yield escape_text(paragraph)
            continue
        block = paragraph.removeprefix(PREFORMATTED_MARKER)
        title, _, examples = block.partition("\n")
        if title == "Examples:":
            yield title
            block = textwrap.dedent(examples)
        yield f"```{'sh' if title == 'Examples:' else 'text'}\n{block}\n```"


def _format_usage(usage: str) -> str:
    """Format a flag as code. Choices are separated by commas, because a pipe would end the table cell."""
    return f"`{usage.replace('|', ', ')}`"


def _format_link(text: str, path: str) -> str:
    return f"[`{text}`](#{path.replace(' ', '-')})"
