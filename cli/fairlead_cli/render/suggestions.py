"""Removes destructive commands and options from "Did you mean" suggestions, which users copy in a hurry."""

from __future__ import annotations

import re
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


def format_usage_error(error: Any) -> str:
    """Return typer's message for a usage error, without harmful suggestions or a password."""
    suggestions = getattr(error, "possibilities", None)
    if suggestions:
        error.possibilities = [option for option in suggestions if option not in _FORCING_OPTIONS]
    message: str = error.format_message()
    if message.startswith(_EXTRA_ARGUMENT) and _reads_secret(error.ctx.command):
        return f"{_EXTRA_ARGUMENT}. The value is not shown, because it can be a password or key. Pass those in a file."
    return _SUGGESTION.sub(_keep_harmless_suggestions, message)


def _reads_secret(command: Any) -> bool:
    """Return whether a Click command reads a secret from a file, so that an extra argument may be that secret."""
    return any(is_secret_option(option) for parameter in command.params for option in parameter.opts)


def _keep_harmless_suggestions(match: re.Match[str]) -> str:
    """Rewrite a "Did you mean" sentence without the destructive commands."""
    harmless = [command for command in match["commands"].split(", ") if command.strip("'") not in DESTRUCTIVE_COMMANDS]
    return f". Did you mean {', '.join(harmless)}?" if harmless else "."
