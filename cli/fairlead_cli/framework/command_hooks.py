"""Extends a Click command that Typer has already built."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


def add_parse_hook(command: Any, hook: Callable[[Any, dict[str, Any]], None]) -> None:
    """Call `hook` with the Click context and the raw values by parameter name. The hook may change the values."""
    make_plain_parser = command.make_parser

    def make_parser(ctx: Any) -> Any:
        parser = make_plain_parser(ctx)
        parse = parser.parse_args

        def parse_args(args: list[str]) -> Any:
            values, rest, order = parse(args)
            hook(ctx, values)
            return values, rest, order

        parser.parse_args = parse_args
        return parser

    command.make_parser = make_parser


def add_late_default(command: Any, parameter: Any, find_default: Callable[[Any], str]) -> None:
    """Make a parameter optional. `find_default` gets the Click context, and is called only when the command runs."""
    parameter.required = False
    run_command = command.invoke

    def invoke(ctx: Any) -> Any:
        if ctx.params[parameter.name] is None:  # an empty value is probably an unset shell variable
            ctx.params[parameter.name] = find_default(ctx)
        return run_command(ctx)

    command.invoke = invoke
