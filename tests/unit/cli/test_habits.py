"""All commands share one set of options and spellings. No command is run."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any

import pytest
import typer

from fairlead_cli.framework.aliases import RENAMED_OPTIONS, normalize_arguments
from fairlead_cli.framework.options import BARE_YES
from fairlead_cli.main import COMMANDS, app
from fairlead_testing.cli_inventory import iter_commands

TREE = {words.strip(): command for words, command in iter_commands("", typer.main.get_command(app))}
EXEMPTIONS = {
    "-o json": {
        # These print a document in a format that another program defines.
        *("bundle sbom", "cluster schema", "completion", "credential", "metrics show", "provision", "web ca"),
        "images sbom",
        # These run until Ctrl-C and have no result.
        *("top", "tunnel"),
        # This prints the output of another program.
        "app exec",
    },
    "default cluster": {
        # kubectl runs this command, which must keep working when a second cluster is created.
        "credential",
    },
}


def list_missing_habits(command: Any) -> Iterator[str]:
    options = {name: item for item in command.params for name in item.opts}
    clusters = [
        item for item in command.params if item.param_type_name == "argument" and "CLUSTER" in str(item.metavar)
    ]
    if not ({"-o", "--output"} <= options.keys() and "json" in list(options["--output"].type_descriptor.annotation)):
        yield "-o json"
    if "--yes" in options:
        yield from {"-y", "--dry-run"} - options.keys()
    if any(item.required for item in clusters):
        yield "default cluster"
    if clusters and "--cluster" not in options:
        yield "--cluster"
    yield from (f"hidden {name}" for name in {*RENAMED_OPTIONS, "--days"} & options.keys() if not options[name].hidden)


def remove_group(words: str) -> str:
    """Return the short form of a nested command."""
    group, _, rest = words.partition(" ")
    return rest if rest.partition(" ")[0] in COMMANDS[group].nested else words


def test_all_commands_share_the_habits() -> None:
    missing = {
        (remove_group(words), habit)
        for words, command in TREE.items()
        # `fairlead docker` has Docker's habits.
        if not (hasattr(command, "commands") or command.hidden or words.startswith("docker "))
        for habit in list_missing_habits(command)
    }
    assert missing == {(words, habit) for habit, commands in EXEMPTIONS.items() for words in commands}


def parse(command: str, arguments: str) -> dict[str, Any]:
    return dict(TREE[command].make_context(command, shlex.split(arguments)).params)


@pytest.mark.parametrize(
    ("command", "arguments", "expected"),
    [
        ("cluster delete", "lab --yes", {"yes": BARE_YES}),
        ("cluster delete", "-yo json lab", {"yes": BARE_YES, "name": "lab", "output": "json"}),
        ("cluster delete", "-y lab", {"yes": BARE_YES, "name": "lab"}),
        ("cluster delete", "--yes --dry-run --cluster lab", {"yes": BARE_YES, "name": "lab", "dry_run": True}),
        ("cluster delete", "--yes prod lab -y", {"yes": "prod", "name": "lab"}),
        ("cluster delete", "lab --yes ''", {"yes": ""}),
        ("cluster delete", "lab --yes=", {"yes": ""}),
        ("cluster delete", "-- --yes", {"yes": "", "name": "--yes"}),
        ("apply", "-f --yes", {"yes": False, "file": "--yes"}),
        ("apply", "--yes a.yaml", {"yes": True, "file": "a.yaml"}),
        ("apply", "-", {"file": "-"}),
        ("apply", "a.yaml -f a.yaml", {"file": "a.yaml"}),
        ("rollout undo", "--yes lab", {"yes": True, "name": "lab"}),
        ("rollout undo", "lab --yes lab", {"yes": True, "name": "lab"}),
        ("rollout undo", "--yes=lab --cluster lab", {"yes": True, "name": "lab"}),
        ("node reboot", "--cluster lab --yes lab", {"yes": True, "cluster": "lab"}),
        ("node ls", "--cluster ''", {"cluster": ""}),
        ("node drain", "a --deadline 9m", {"deadline": "9m"}),
        ("node drain", "a --drain-timeout 9m", {"deadline": "9m"}),
        ("top", "--ill", {"unhealthy": True}),
        ("fleet rotate-ca", "--pause-before-drop", {"no_drop": True}),
    ],
)
def test_spellings(command: str, arguments: str, expected: dict[str, Any]) -> None:
    values = parse(command, arguments)
    assert {name: values[name] for name in expected} == expected


@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        ("apply", "a.yaml -f b.yaml"),
        ("apply", "-f a.yaml --yes main"),
        ("cluster delete", "lab -y prod"),
        ("cluster delete", "lab --cluster prod -y"),
        ("rollout undo", "lab --yes prod"),
        ("rollout undo", "--cluster lab --yes prod"),
        ("rollout undo", "lab --yes=false"),
        ("rollout confirm", "--fleet-ca --yes ''"),
        ("fleet confirm", "--yes no"),
    ],
)
def test_ambiguous_consent_is_rejected(command: str, arguments: str) -> None:
    with pytest.raises(typer.TyperException):
        parse(command, arguments)


@pytest.mark.parametrize(("typed", "noun"), [("image", "images"), ("backups", "backup"), ("kubeconfig", "kubeconfig")])
def test_nouns_can_be_singular_or_plural(typed: str, noun: str) -> None:
    assert normalize_arguments([typed, "ls"], COMMANDS) == [noun, "ls"]
