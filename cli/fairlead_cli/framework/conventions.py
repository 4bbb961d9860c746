"""Adds the options, spellings and defaults that all commands share."""

from __future__ import annotations

from copy import copy
from typing import Any

import typer

from fairlead_cli.framework.aliases import RENAMED_OPTIONS
from fairlead_cli.framework.cluster_argument import add_cluster_default, add_cluster_option
from fairlead_cli.framework.context_option import add_context_option
from fairlead_cli.framework.spec_argument import add_spec_argument
from fairlead_cli.framework.yes_option import accept_yes_spellings


def apply_conventions(command: Any) -> None:
    """Apply all conventions to a Click command and its subcommands."""
    add_context_option(command)
    _add_spellings(command)
    _attach_context_to_errors(command)


def _add_spellings(command: Any) -> None:
    """Add the spellings and defaults that all commands share to a command and its subcommands."""
    for subcommand in getattr(command, "commands", {}).values():
        _add_spellings(subcommand)
    add_cluster_default(command)
    add_cluster_option(command)
    add_spec_argument(command)
    accept_yes_spellings(command)
    for option in list(command.params):
        if option.opts[1:] and option.opts[-1] in RENAMED_OPTIONS:
            alias = copy(option)  # with the same `name`, so the parser stores both spellings in one value
            alias.opts = [option.opts.pop()]
            alias.hidden = True
            alias.expose_value = False
            command.params.append(alias)


def _attach_context_to_errors(command: Any) -> None:
    """Make the usage errors of a command and its subcommands carry their Click context.

    Typer omits the context when an option has no value, so the error could not point to the right help.
    """
    for subcommand in getattr(command, "commands", {}).values():
        _attach_context_to_errors(subcommand)
    parse = command.parse_args

    def parse_args(ctx: Any, args: list[str]) -> Any:
        try:
            return parse(ctx, args)
        except typer.TyperException as error:
            if getattr(error, "ctx", ctx) is None:
                error.ctx = ctx  # type: ignore[attr-defined]
            raise

    command.parse_args = parse_args
