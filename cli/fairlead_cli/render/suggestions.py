"""Keeps "Did you mean" suggestions, which users copy in a hurry, to harmless commands in their visible spelling."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from fairlead_wire.util.pasted_secrets import is_secret_option

DESTRUCTIVE_COMMANDS = frozenset(
    (
        "cancel",
        "delete",
        "delete-backups",
        "down",
        "drain",
        "forget",
        "kill",
        "prune",
        "reboot",
        "remove",
        "replace",
        "restart",
        "revoke",
        "rm",
        "rmi",
        "rotate-key",
        "stop",
        "uninstall",
        "unset",
        "unset-s3",
        "unsilence",
    )
)
_FORCING_OPTIONS = frozenset(("--force", "--yes"))
_EXTRA_ARGUMENT = "Got unexpected extra argument"
_SUGGESTION = re.compile(r"\. Did you mean (?P<commands>'.*')\?$")


def format_usage_error(error: Any, visible_spellings: Mapping[str, str]) -> str:
    """Return typer's message for a usage error, without harmful suggestions or a password.

    `visible_spellings` has the replacements of hidden commands. Other hidden commands are not suggested.
    """
    suggestions = getattr(error, "possibilities", None)
    if suggestions:
        error.possibilities = [option for option in suggestions if option not in _FORCING_OPTIONS]
    message: str = error.format_message()
    if message.startswith(_EXTRA_ARGUMENT) and _reads_secret(error.ctx.command):
        return f"{_EXTRA_ARGUMENT}. The value is not shown, because it can be a password or key. Pass those in a file."
    return _SUGGESTION.sub(lambda match: _rewrite_suggestions(match, error.ctx.command, visible_spellings), message)


def _reads_secret(command: Any) -> bool:
    """Return whether a Click command reads a secret from a file, so that an extra argument may be that secret."""
    return any(is_secret_option(option) for parameter in command.params for option in parameter.opts)


def _rewrite_suggestions(match: re.Match[str], group: Any, visible_spellings: Mapping[str, str]) -> str:
    """Rewrite a "Did you mean" sentence about a Click group's subcommands, without destructive or hidden ones."""
    names = (quoted.strip("'") for quoted in match["commands"].split(", "))
    harmless = (name for name in names if name not in DESTRUCTIVE_COMMANDS)
    spellings = [visible_spellings.get(name) if group.commands[name].hidden else name for name in harmless]
    suggestions = ", ".join(f"'{spelling}'" for spelling in spellings if spelling)
    return f". Did you mean {suggestions}?" if suggestions else "."
