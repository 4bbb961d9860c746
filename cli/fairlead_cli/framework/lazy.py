"""Imports each command only when it is invoked, so that `fairlead --help` is fast."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from importlib import import_module
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from fairlead_cli.framework.command_group import SummaryGroup

COMPLETION_ENV = "_FAIRLEAD_COMPLETE"
"""The environment variable in which the script from `fairlead completion` passes the shell's request."""


@dataclass(frozen=True)
class LazyCommand:
    """The import path ("module:typer_app") of a command, and its summary in the command list.

    `nested` has additional subcommands of a group, which are not imported together with the group.
    """

    target: str
    help: str
    hidden: bool = False
    nested: Mapping[str, LazyCommand] = field(default_factory=dict, hash=False)


@cache
def load_command(name: str, lazy: LazyCommand) -> Any:
    """Import a lazy command and return it as a Click command."""
    from fairlead_cli.framework.conventions import apply_conventions  # `fairlead --help` does not need it

    module, _, attribute = lazy.target.partition(":")
    app: typer.Typer = getattr(import_module(module), attribute)
    app.rich_markup_mode = None  # plain help everywhere, which also avoids importing rich
    command = typer.main.get_command(app)
    command.name = name
    apply_conventions(command)
    if lazy.nested:
        _add_lazy_commands(command, lazy.nested)
    if COMPLETION_ENV in os.environ:
        from fairlead_cli.completion.shell import install_name_completers

        install_name_completers(command)
    return command


def _add_lazy_commands(group: Any, table: Mapping[str, LazyCommand]) -> None:
    """List the commands of `table` in a Click group, and import each one when it is invoked."""
    # Placeholders with only a summary, which is enough for listing and suggestions.
    group.commands |= {name: TyperCommand(name, help=lazy.help, hidden=lazy.hidden) for name, lazy in table.items()}
    resolve_placeholder = group.resolve_command

    def resolve_command(ctx: Any, args: list[str]) -> Any:
        name, command, rest = resolve_placeholder(ctx, args)
        return name, load_command(name, table[name]) if name in table else command, rest

    group.resolve_command = resolve_command


def create_lazy_group(table: Mapping[str, LazyCommand]) -> type[TyperGroup]:
    """Return a group class that lists the commands in `table` and imports each one when it is invoked."""

    class LazyGroup(SummaryGroup):
        def __init__(self, **attributes: Any) -> None:
            super().__init__(**attributes)
            _add_lazy_commands(self, table)

    return LazyGroup


def collect_short_forms(table: Mapping[str, LazyCommand]) -> dict[str, LazyCommand]:
    """Return the nested commands of `table` as hidden commands, so that they also work without their group's name."""
    return {name: replace(lazy, hidden=True) for group in table.values() for name, lazy in group.nested.items()}
