"""Makes every subcommand accept the global --context option, as kubectl does."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from fairlead_cli.framework.options import GlobalOptions, build_option

CONTEXT_HELP = "Context (controller and credentials) to use, by name or file path. Default: the current context."


def add_context_option(command: Any) -> None:
    """Add --context to a Click command and its subcommands."""
    for subcommand in getattr(command, "commands", {}).values():
        add_context_option(subcommand)
    command.params.append(build_option(_declare_option))


def _select_context(context: typer.Context, name: str) -> None:
    if name:
        root = context.find_root()
        root.obj = GlobalOptions(name)
        root.params["name"] = name  # shell completion parses the line but never runs the root command


def _declare_option(
    context_name: Annotated[
        str,
        typer.Option(
            "--context",
            metavar="CONTEXT",
            help=CONTEXT_HELP,
            callback=_select_context,
            is_eager=True,
            expose_value=False,
        ),
    ] = "",
) -> None:
    """Declare --context for `build_option`."""
