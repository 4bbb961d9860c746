"""Lists the commands and flags of the three programs, to compare releases.

Run this file to print the inventory of the importable programs as YAML.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, get_args

import typer
import yaml


@dataclass(frozen=True)
class CommandSyntax:
    """The required (`needs`) and accepted (`takes`) arguments of a command, such as "--output json"."""

    needs: frozenset[str]
    takes: frozenset[str]


Inventory = Mapping[str, CommandSyntax]


def collect_inventory() -> Inventory:
    """Return the syntax of every command by its full name, such as "fairlead node ls"."""
    from fairlead_agent.app import app as agent
    from fairlead_cli.main import app as cli
    from fairlead_controller.app import app as controller

    named = {"fairlead": cli, "fairlead-controller": controller, "fairlead-agent": agent}
    return {
        words: _read_syntax(command)
        for name, app in named.items()
        for words, command in iter_commands(name, typer.main.get_command(app))
    }


def find_breaking_changes(released: Inventory, current: Inventory) -> list[str]:
    """Return one line for each change that can break a script written for the release."""
    lines = [f"{words}: no such command" for words in released.keys() - current.keys()]
    for words in released.keys() & current.keys():
        before, now = released[words], current[words]
        # The subcommands of a group are its arguments.
        is_group = any(name.startswith(f"{words} ") for name in current)
        takes = now.takes | {"argument 1", "argument 1…"} if is_group else now.takes
        lines += [f"{words}: no longer takes {each}" for each in before.takes - takes]
        lines += [f"{words}: now needs {each}" for each in now.needs - before.needs]
    return sorted(lines)


def dump_inventory(table: Inventory) -> str:
    plain = {words: {"needs": sorted(call.needs), "takes": sorted(call.takes)} for words, call in table.items()}
    return yaml.safe_dump(plain, default_flow_style=None, width=120, allow_unicode=True)


def parse_inventory(text: str) -> Inventory:
    plain = yaml.safe_load(text)
    return {words: CommandSyntax(frozenset(call["needs"]), frozenset(call["takes"])) for words, call in plain.items()}


def iter_commands(words: str, command: Any) -> Iterator[tuple[str, Any]]:
    """Yield the full name and the Click command of `command` and all its subcommands, including hidden ones."""
    yield words, command
    if hasattr(command, "list_commands"):
        context = command.make_context(words, ["--"], resilient_parsing=True)
        for name in command.list_commands(context):
            yield from iter_commands(f"{words} {name}", command.resolve_command(context, [name])[1])


def _read_syntax(command: Any) -> CommandSyntax:
    needs, takes = set[str](), set[str]()
    arguments = 0
    for parameter in command.params:
        if parameter.param_type_name == "argument":
            arguments += 1
            name = f"argument {arguments}"
            takes |= {name, f"{name}…"} if parameter.nargs == -1 else {name}
        else:
            name = parameter.opts[0]
            takes |= {each + value for each in parameter.opts for value in _list_values(parameter)}
            takes |= set(parameter.secondary_opts)
        takes |= {f"${parameter.envvar}"} if parameter.envvar else set()
        needs |= {name} if parameter.required else set()
    return CommandSyntax(frozenset(needs), frozenset(takes))


def _list_values(option: Any) -> list[str]:
    kind = option.type_descriptor.annotation
    if option.is_flag:
        return [""]
    is_enum = isinstance(kind, type) and issubclass(kind, Enum)
    words = [each.value for each in kind] if is_enum else get_args(kind)
    return [f" {word}" for word in words if isinstance(word, str)] or [" VALUE"]


if __name__ == "__main__":
    sys.stdout.write(dump_inventory(collect_inventory()))
