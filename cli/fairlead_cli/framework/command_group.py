"""Command groups: their lists of subcommands, and aliases for the verbs of kubectl, kind and docker."""

from __future__ import annotations

import sys
from typing import Any

import typer
from typer.core import TyperGroup

from fairlead_cli.framework.aliases import find_hint, resolve_verb
from fairlead_wire.errors import Refused


class SummaryGroup(TyperGroup):
    """A group whose help lists subcommands under headings, and wraps long summaries instead of truncating them."""

    def get_heading(self, name: str) -> str:
        """Return the heading under which the help lists a subcommand, or an empty string to omit it."""
        return "Commands"

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the list of subcommands."""
        commands = {name: item for name, item in self.commands.items() if not item.hidden and self.get_heading(name)}
        width = max(map(len, commands), default=0)
        sections: dict[str, list[tuple[str, str]]] = {}
        for name, command in commands.items():
            row = (name.ljust(width), command.get_short_help_str(sys.maxsize))
            sections.setdefault(self.get_heading(name), []).append(row)
        for heading, rows in sections.items():
            with formatter.section(heading):
                formatter.write_dl(rows)


class AliasGroup(SummaryGroup):
    """A group of subcommands that resolves verb synonyms and `help VERB`."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Look up a CLI subcommand after translating `help VERB` and verb synonyms."""
        args = rewrite_help_command(ctx, args)
        return resolve_with_hint(super().resolve_command, ctx, [resolve_verb(args, self.commands), *args[1:]])


def rewrite_help_command(ctx: Any, args: list[str]) -> list[str]:
    """Rewrite `help VERB` to `VERB --help`. For `help` alone, print the help and exit."""
    if args[0] != "help":
        return args
    if ctx.resilient_parsing:  # during shell completion
        return args[1:] or args
    if args[1:]:
        return [*args[1:], "--help"]
    typer.echo(ctx.get_help())
    raise typer.Exit


def resolve_with_hint(resolve: Any, ctx: Any, args: list[str]) -> Any:
    """Look up a CLI subcommand with `resolve`, and raise `Refused` with a hint if it only has an alternative."""
    try:
        return resolve(ctx, args)
    except typer.TyperException:
        parents = ctx.command_path.split()[1:]
        if hint := find_hint([*parents[-1:], *args]):  # a nested group has the hints of its short form
            raise Refused(f"`fairlead {' '.join([*parents, args[0]])}` does not exist.", hint) from None
        raise
