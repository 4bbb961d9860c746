"""The commands in the docs and messages are valid, and the messages that the docs quote exist. No command is run."""

from __future__ import annotations

import ast
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import typer

from fairlead_cli.framework.aliases import RENAMED_OPTIONS
from fairlead_cli.main import app as fairlead
from fairlead_cli.recovery.choices import Loss, Situation, list_templates
from fairlead_controller.app import app as controller
from fairlead_testing.doc_pages import PAGES, ROOT, format_page_path, list_code_lines, list_inline_code
from fairlead_testing.source_texts import iter_strings, list_ast_nodes
from fairlead_wire.errors import FairleadError

PROGRAMS: dict[str, Any] = {
    "fairlead": typer.main.get_command(fairlead),
    "fairlead-controller": typer.main.get_command(controller),
}
MISSING_ARGUMENT_ERRORS = ("MissingParameter", "BadOptionUsage")
"""The errors of a command that only lacks an argument."""
IMAGE = re.compile(r"fairlead/controller:[0-9.]+")
MENTION = re.compile(r"(?<![\w/.=-])fairlead(?: --context \S+)?((?: [a-z][a-z0-9-]*)+)")
"""The subcommands after the CLI's name, in any text."""
MANAGED_FILE = "# Managed by Fairlead."
"""The content of such a file on a server stays as it was released."""
PLUGIN_COMMAND = "credential"
"""Only kubectl runs this command, so it has no visible spelling."""


def iter_calls(line: str) -> Iterator[list[str]]:
    """Yield each call of a Fairlead program in a shell line, as the program name and its arguments."""
    line = line.removeprefix("$ ")
    if not re.search(r"^(fairlead|docker)\b|[|&;(] *fairlead\b", line):
        return
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    call: list[str] = []
    for token in [*lexer, ";"]:
        if not set(token) <= set("();<>|&"):
            call.append(token)
            continue
        if call[:2] == ["docker", "exec"]:
            call = call[3:]
        if call[:2] == ["docker", "run"] and (
            image_indexes := [index for index, argument in enumerate(call) if IMAGE.fullmatch(argument)]
        ):
            call = ["fairlead-controller", *call[image_indexes[0] + 1 :]]
        if call and call[0] in PROGRAMS:
            yield call
        call = []


def find_usage_error(call: Sequence[str], is_complete: bool = True) -> str:
    """Return the error that the program would report for the call, or an empty string if it is valid.

    Set `is_complete` to False for prose, which also names commands and options alone and uses "…" for omitted parts.
    """
    command, name, context = PROGRAMS[call[0]], call[0], None
    rest = list(call[1:]) if is_complete else [argument.rstrip("…") or argument for argument in call[1:]]
    try:
        while is_complete or rest[:1] not in ([], ["…"]):
            context = command.make_context(name, rest, parent=context)
            rest = [*getattr(context, "_protected_args", ()), *context.args]
            if not rest or not hasattr(command, "resolve_command"):
                break
            name, command, rest = command.resolve_command(context, rest)
    except (typer.TyperException, FairleadError) as error:
        return "" if not is_complete and type(error).__name__ in MISSING_ARGUMENT_ERRORS else str(error)
    except typer.Exit as exit_request:
        return f"exit code {exit_request.exit_code}" if exit_request.exit_code else ""
    return ""


def find_hidden_spelling(words: Sequence[str]) -> str:
    """Return the first subcommand in `words` that works although `--help` does not list it, or an empty string."""
    command = PROGRAMS["fairlead"]
    context = None
    for index, word in enumerate(words):
        if not hasattr(command, "resolve_command"):
            break
        listed = command.commands.get(word)
        context = command.make_context(command.name, [], parent=context, resilient_parsing=True)
        try:
            _, command, _ = command.resolve_command(context, list(words[index:]))
        except FairleadError:
            break
        if command is not None and (listed is None or listed.hidden) and word not in (PLUGIN_COMMAND, "help"):
            return word
    return ""


def iter_texts() -> Iterator[tuple[str, str]]:
    """Yield the file name and content of everything that suggests commands to users."""
    yield from ((file, text) for file, text in iter_strings() if not text.startswith(MANAGED_FILE))
    shipped = ("controller/**/*.html", "deploy/**/*.yaml", "deploy/**/*.sh", "proto/**/*.proto", "install.sh")
    for file in (*PAGES, *(file for pattern in shipped for file in ROOT.glob(pattern))):
        text = re.sub("^Short form: .*", "", file.read_text(encoding="utf-8"), flags=re.MULTILINE)
        yield format_page_path(file), re.sub(r"(?<=fairlead)\n *(?=[a-z -]+`)", " ", text)


def test_only_visible_spellings_are_suggested() -> None:
    mentions = {mention: file for file, text in iter_texts() for mention in MENTION.findall(text)}
    assert len(mentions) > 200
    assert [(file, mention) for mention, file in mentions.items() if find_hidden_spelling(mention.split())] == []


def test_only_visible_options_are_suggested() -> None:
    renamed = re.compile(rf"\bfairlead [^`\n]*(?:{'|'.join(RENAMED_OPTIONS)})\b")
    assert [(file, mention) for file, text in iter_texts() for mention in renamed.findall(text)] == []


@pytest.mark.parametrize(
    ("line", "hidden"),
    [
        ("snapshot ls", "snapshot"),
        ("token create", "token"),
        ("node accept", "accept"),
        ("node list", "list"),
        ("get nodes", "get"),
        ("backup snapshot ls main", ""),
        ("is a program", ""),
    ],
)
def test_hidden_spelling_is_detected(line: str, hidden: str) -> None:
    assert find_hidden_spelling(line.split()) == hidden


@pytest.mark.parametrize("loss", Loss)
def test_restore_suggests_valid_and_visible_commands(loss: Loss) -> None:
    for step in list_templates(loss, Situation()):
        assert find_usage_error(["fairlead", *step.arguments]) == ""
        assert find_hidden_spelling(step.arguments) == ""


@pytest.mark.parametrize("page", PAGES, ids=format_page_path)
def test_commands_in_docs_are_valid(page: Path) -> None:
    results = [
        (shlex.join(call), find_usage_error(call)) for line in list_code_lines(page) for call in iter_calls(line)
    ]
    results += [
        (shlex.join(call), find_usage_error(call, is_complete=False))
        for snippet in list_inline_code(page)
        for call in iter_calls(snippet)
    ]
    assert [(line, error) for line, error in results if error] == []


def test_commands_in_messages_are_valid() -> None:
    lines = [(file, line) for file, text in iter_strings() for line in re.findall("`([^`]+)`", text)]
    files = {
        tuple(call): file for file, line in lines for call in iter_calls(line)
    }  # many messages name the same command
    results = [(file, shlex.join(call), find_usage_error(call, is_complete=False)) for call, file in files.items()]
    assert len(results) > 100
    assert [(file, line, error) for file, line, error in results if error] == []


def test_examples_in_help_are_valid() -> None:
    lines = [
        (file, str(argument.value))
        for file, node in list_ast_nodes()
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("format_examples", "docker_command")
        for argument in node.args
        if isinstance(argument, ast.Constant)
    ]
    results = [(file, line, find_usage_error(call)) for file, line in lines for call in iter_calls(line)]
    assert len(results) > 100
    assert [(file, line, error) for file, line, error in results if error] == []


def test_invalid_command_is_detected() -> None:
    [call] = iter_calls("$ ls | fairlead docker logs --fellow --node web-1 shop > shop.log")
    assert "--fellow" in find_usage_error(call)
    [call] = iter_calls("docker run -v a:b fairlead/controller:0.1.0 recover --from x")
    assert "recover" in find_usage_error(call)
    assert find_usage_error(["fairlead", "node", "check", "--role", "worker"]) == ""


def test_documented_messages_exist_in_source() -> None:
    """The messages are the code spans in each table's "Message" column, with "…" for their variable parts."""
    pages = ("docs/guides/troubleshooting.md", "docs/reference/diagnostics.md")
    contents = "\n".join((ROOT / page).read_text(encoding="utf-8") for page in pages)
    tables = re.findall(r"^\| Message \|.*\n((?:\|.*\n)+)", contents, re.MULTILINE)
    cells = [row.split("|")[1] for table in tables for row in table.splitlines()]
    documented = [message for cell in cells for message in re.findall("`([^`]+)`", cell)]
    assert len(documented) > 20
    source_strings = "\n".join(text for _, text in iter_strings())
    patterns = {message: ".*".join(re.escape(part) for part in message.split("…")) for message in documented}
    assert [message for message, pattern in patterns.items() if not re.search(pattern, source_strings)] == []
