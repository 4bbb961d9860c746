"""The help pages and the global options of all commands."""

import inspect

import pytest
import typer
from reference_pages.cli import walk_commands

from fairlead_cli.framework.lazy import load_command
from fairlead_cli.framework.options import get_global_options
from fairlead_cli.main import COMMANDS, app


@pytest.fixture(scope="module")
def contexts():
    return list(walk_commands(typer.main.get_command(app), "fairlead"))


def test_command_lists_show_whole_summaries(contexts):
    for context in contexts:
        page = " ".join(context.get_help().split()) if hasattr(context.command, "commands") else ""
        for name, command in getattr(context.command, "commands", {}).items():
            summary = " ".join(inspect.cleandoc(command.help).partition("\n\n")[0].split()).partition(". ")[0]
            assert command.hidden or summary in page or f"`fairlead {name}`" in page, context.command_path


def test_summary_in_the_command_list_matches_the_commands_own_help():
    own = {name: load_command(name, command).get_short_help_str(200) for name, command in COMMANDS.items()}
    assert own == {name: command.help for name, command in COMMANDS.items()}


def test_every_command_accepts_the_context_option(contexts):
    for number, context in enumerate(contexts[1:]):
        parsed = context.command.make_context(
            context.info_name, ["--context", f"fleet-{number}"], parent=context.parent, resilient_parsing=True
        )
        assert get_global_options(parsed).context == f"fleet-{number}", context.command_path


@pytest.mark.parametrize("verb", ["run", "exec"])
def test_context_option_of_a_containers_command_is_passed_on(contexts, verb):
    [context] = [context for context in contexts if context.command_path == f"fairlead docker {verb}"]
    arguments = ["--context=mine", "shop", "kubectl", "--context", "theirs"]
    parsed = context.command.make_context(verb, arguments, parent=context.parent)
    assert get_global_options(parsed).context == "mine"
    assert "theirs" in str((parsed.params, parsed.args))
