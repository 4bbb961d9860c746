"""Interactive prompts and confirmations."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import typer

from fairlead_cli.framework.options import BARE_YES
from fairlead_wire.errors import Invalid
from fairlead_wire.util.terminal_text import escape_controls

T = TypeVar("T")


def run_prompt(prompt: Callable[[], T], on_eof: T) -> T:
    """Return the result of `prompt`, or `on_eof` if the input has ended.

    Ctrl-C raises `KeyboardInterrupt`, although Typer reports both cases as `Abort`.
    """
    try:
        return prompt()
    except typer.Abort as abort:
        if isinstance(abort.__context__, KeyboardInterrupt):
            raise KeyboardInterrupt from None
        typer.echo(err=True)  # end the prompt's line
        return on_eof


def confirm_by_name(kind: str, name: str, yes: str, action: str, purpose: str = "to confirm") -> None:
    """Require the user to confirm an action by repeating a name, either in `yes` or at a prompt.

    Raises `Invalid` if the name is missing or wrong. `kind` is the resource type, such as "cluster". `action` is a past
    participle, such as "deleted". `purpose` is the end of the prompt.
    """
    if yes == BARE_YES:
        return
    question = f"Type the {kind} name {purpose}"
    entered = yes or run_prompt(lambda: str(typer.prompt(question, err=True, default="", show_default=False)), None)
    if entered is None:
        raise Invalid(
            f"No {kind} name was entered to confirm. Nothing was {action}.",
            f"Add `--yes {name}` to confirm without a prompt.",
        )
    if entered != name and not yes and entered.lower() in ("", "n", "no"):
        raise Invalid(f"The change was not confirmed. Nothing was {action}.")
    if entered != name:
        raise Invalid(
            f"The name that you entered ({entered!r}) does not match {name!r}. Nothing was {action}.",
            f"Add `--yes {name}` to confirm without a prompt.",
        )


def can_prompt() -> bool:
    """Return whether a user can answer a prompt. `apply` prompts such a user, even if the output is redirected."""
    return sys.stdin is not None and sys.stdin.isatty()


def is_interactive() -> bool:
    """Return whether a user is at a terminal. Commands that were released without a prompt ask only such a user."""
    return can_prompt() and sys.stderr.isatty()


def ask(question: str) -> bool | None:
    """Prompt for yes or no. Return None if the input has ended, as in a script."""
    _repeat_on_terminal(f"{question} [y/N]: ")
    return run_prompt(lambda: typer.confirm(question, err=True), None)


def _repeat_on_terminal(prompt: str) -> None:
    """Show a prompt on the terminal if stderr is redirected. Otherwise, the command would seem to hang."""
    with suppress(OSError):
        if can_prompt() and not sys.stderr.isatty():
            os.write(sys.stdin.fileno(), escape_controls(prompt).encode())


def require_consent(question: str, option: str = "--yes") -> None:
    """Raise `Invalid` unless the user answers yes."""
    answer = ask(question)
    if not answer:
        next_step = f"Add `{option}` to confirm without a prompt." if answer is None else ""
        raise Invalid("The change was not confirmed. Nothing was changed.", next_step)


def confirm_on_terminal(question: str, yes: bool) -> None:
    """Require consent to an irreversible step from a user at a terminal, but not from a script."""
    if not yes and is_interactive():
        require_consent(question)
