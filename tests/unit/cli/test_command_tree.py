"""The visible commands, the nested commands and their short forms, and the defaults for the spec and the cluster."""

from __future__ import annotations

import io
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import typer
from reference_pages.cli import render_cli_reference

from fairlead_cli.framework.lazy import COMPLETION_ENV, LazyCommand, load_command
from fairlead_cli.main import COMMANDS, app, main
from fairlead_testing.cli_inventory import collect_inventory

MAX_HELP_LINES = 40
NESTED = [(group, name) for group, command in COMMANDS.items() for name in command.nested]
SPEC_COMMANDS = ("plan", "apply", "cluster apply", "cluster validate", "cluster rehearse", "images prefetch")
DESTRUCTIVE_COMMANDS = (
    *("cluster delete", "cluster recover", "cluster rebuild", "cluster certs rotate", "secrets rotate-key"),
    *("snapshot confirm", "snapshot undo", "rollout undo", "rollout confirm", "rollout resume", "rollout cancel"),
)


def run_python(script: str, **environment: str) -> str:
    command = [sys.executable, "-c", script]
    result = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_help_fits_one_screen(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert main(["--help"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) <= MAX_HELP_LINES
    assert max(map(len, lines)) <= 80
    assert "`fairlead version`" in lines[-1]
    assert "`fairlead completion`" in lines[-1]


def test_each_nested_name_is_used_once() -> None:
    for group, name in NESTED:
        assert COMMANDS[name].target == COMMANDS[group].nested[name].target
        assert name not in load_command(group, LazyCommand(COMMANDS[group].target, "")).commands
    assert not {name for _, name in NESTED} & {name for name, command in COMMANDS.items() if not command.hidden}


def test_nested_commands_have_the_syntax_of_their_short_forms() -> None:
    inventory = collect_inventory()
    for group, name in NESTED:
        for words, syntax in inventory.items():
            if words.split()[:2] == ["fairlead", name]:
                assert inventory[words.replace("fairlead", f"fairlead {group}", 1)] == syntax


@pytest.mark.parametrize(
    "words", [*map(" ".join, NESTED), "token", "node token create", "fleet controller backup", "controller backup"]
)
def test_usage_line_repeats_the_typed_command(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*words.split(), "--help"]) == 0
    assert capsys.readouterr().out.startswith(f"Usage: fairlead {words} [OPTIONS]")


def test_group_does_not_import_its_nested_commands() -> None:
    script = "import sys; from fairlead_cli.main import main; main(['fleet', '--help']); print(*sys.modules)"
    words = set(run_python(script).split())
    assert set(COMMANDS["fleet"].nested) <= words
    assert not {"fairlead_cli.commands.top", "fairlead_cli.commands.support"} & words


@pytest.mark.parametrize(
    ("line", "expected"),
    [("node to", ["token"]), ("node token cr", ["create"]), ("token cr", ["create"]), ("compl", ["completion"])],
)
def test_nested_commands_are_completed(line: str, expected: list[str]) -> None:
    request = {COMPLETION_ENV: "complete_bash", "COMP_WORDS": f"fairlead {line}", "COMP_CWORD": str(len(line.split()))}
    assert run_python("from fairlead_cli.main import run; run()", **request).split() == expected


def test_reference_has_each_command_once() -> None:
    headings = [line.lstrip("# ") for line in render_cli_reference().splitlines() if line.startswith("#")]
    assert {"fairlead version", "fairlead completion", "fairlead node token create"} <= set(headings)
    for group, name in NESTED:
        assert (headings.count(f"fairlead {group} {name}"), headings.count(f"fairlead {name}")) == (1, 0)


@pytest.mark.parametrize("words", SPEC_COMMANDS)
def test_spec_is_the_argument_or_the_default(
    words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(words.split()) == 1
    assert "`fairlead cluster show --spec > cluster.yaml`" in capsys.readouterr().err
    (tmp_path / "cluster.yaml").mkdir()  # the error then names the path that was read
    for arguments, path in (([], "Cannot read cluster.yaml"), (["other.yaml"], "other.yaml"), ([""], "is empty")):
        assert main([*words.split(), *arguments]) == 1
        assert path in capsys.readouterr().err


@pytest.mark.parametrize("words", DESTRUCTIVE_COMMANDS)
@pytest.mark.parametrize(
    ("arguments", "is_terminal"), [("", False), ("--dry-run", False), ("-y", False), ("-y", True), ("--yes", True)]
)
def test_destructive_command_requires_the_name_without_a_prompt(
    words: str, arguments: str, is_terminal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    for stream in (sys.stdin, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: is_terminal)
    command = typer.main.get_command(app)
    with pytest.raises(typer.TyperException):  # a usage error, before any connection
        command.main([*words.split(), *shlex.split(arguments)], "fairlead", standalone_mode=False)
