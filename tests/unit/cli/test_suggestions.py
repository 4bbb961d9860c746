"""A mistyped command gets the closest match as a suggestion, but never a destructive command."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_cli import main
from fairlead_cli.framework.lazy import load_command

DESTRUCTIVE_HELP = re.compile(
    r"(force-remove|remove|replace|drain|cordon nodes and evict|delete|stop|restart|kill|revoke|send a signal)\b", re.I
)
"""Matches the start of a destructive command's help text."""


def list_commands() -> Iterator[tuple[str, str, str]]:
    """Yield the group, name and help text of every visible subcommand."""
    for group, lazy in main.COMMANDS.items():
        subcommands: dict[str, Any] = getattr(load_command(group, lazy), "commands", {})
        yield from ((group, name, command.help or "") for name, command in subcommands.items() if not command.hidden)


def run_failing_command(capsys: pytest.CaptureFixture[str], *arguments: str) -> str:
    """Run the CLI, check that it fails, and return its error output."""
    assert main.main(arguments) == 1
    return capsys.readouterr().err


@pytest.mark.parametrize(("group", "name", "purpose"), [*list_commands()])
def test_only_harmless_commands_are_suggested(
    group: str, name: str, purpose: str, capsys: pytest.CaptureFixture[str]
) -> None:
    stderr = run_failing_command(capsys, group, f"{name}_")
    assert f"No such command '{name}_'." in stderr
    assert (f"'{name}'" in stderr.partition("Did you mean")[2]) is not bool(DESTRUCTIVE_HELP.match(purpose))


@pytest.mark.parametrize("typed", ["remov", "dele", "stpo", "rn", "restar", "prune"])
def test_docker_typos_get_no_destructive_suggestion(typed: str, capsys: pytest.CaptureFixture[str]) -> None:
    for group in ("docker", "lab", "cluster", "images"):
        assert not re.search("'(rm|rmi|stop|restart|kill|down|delete)'", run_failing_command(capsys, group, typed))


def test_force_option_is_never_suggested(capsys: pytest.CaptureFixture[str]) -> None:
    assert "--force" not in run_failing_command(capsys, "docker", "rm", "--format", "x", "shop")
    assert "--node" in run_failing_command(capsys, "docker", "rm", "--nod", "x", "shop")
