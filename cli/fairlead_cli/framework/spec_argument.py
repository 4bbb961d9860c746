"""Lets every command that requires a cluster spec accept it as an argument, and default to ./cluster.yaml."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from fairlead_cli.framework.command_hooks import add_late_default, add_parse_hook
from fairlead_cli.framework.options import SPEC_FILE_HELP, add_global_options, build_option
from fairlead_wire.errors import Invalid

DEFAULT_SPEC_FILE = "cluster.yaml"


def add_spec_argument(command: Any) -> None:
    """Add the FILE argument and the default to a command that has a `SpecFileOption`."""
    option = next((item for item in command.params if item.help == SPEC_FILE_HELP), None)
    if option is None:
        return
    argument = build_option(_declare_argument)
    command.params.insert(command.params.index(option), argument)

    def copy_argument(ctx: Any, values: dict[str, Any]) -> None:
        positional = values.get(argument.name)
        named = values.get(option.name)
        if "" in (positional, named) and not ctx.resilient_parsing:  # probably an unset shell variable
            ctx.fail("The path of the spec is empty.")
        if positional is None:
            return
        if named not in (None, positional) and not ctx.resilient_parsing:
            ctx.fail(f"The argument {positional!r} and --file {named!r} name different files.")
        values[option.name] = positional

    add_parse_hook(command, copy_argument)
    add_late_default(command, option, _find_default_spec)


def _find_default_spec(context: typer.Context) -> str:
    """Return the name of the spec in the current directory. Raises `Invalid` if the file does not exist."""
    if Path(DEFAULT_SPEC_FILE).exists():
        return DEFAULT_SPEC_FILE
    with add_global_options(context):
        raise Invalid(
            f"No spec was specified, and the current directory has no {DEFAULT_SPEC_FILE}.",
            "Specify the path with `-f FILE`. To download the spec of an existing cluster, run "
            f"`fairlead cluster show --spec > {DEFAULT_SPEC_FILE}`.",
        )


def _declare_argument(
    spec_argument: Annotated[
        str | None, typer.Argument(metavar="FILE", help="Same as --file.", show_default=False, expose_value=False)
    ] = None,
) -> None:
    """Declare FILE for `build_option`."""
