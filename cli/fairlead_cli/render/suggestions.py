"""Removes destructive commands and options from "Did you mean" suggestions, which users copy in a hurry."""

from __future__ import annotations

import re
from typing import Any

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
        "unset",
        "unset-s3",
    )
)
_FORCING_OPTIONS = frozenset(("--force", "--yes"))
_SUGGESTION = re.compile(r"\. Did you mean (?P<commands>'.*')\?$")


def format_usage_error(error: Any) -> str:
    """Return typer's message for a usage error, keeping only the harmless suggestions."""
    suggestions = getattr(error, "possibilities", None)
    if suggestions:
        error.possibilities = [option for option in suggestions if option not in _FORCING_OPTIONS]
    message: str = error.format_message()
    return _SUGGESTION.sub(_keep_harmless_suggestions, message)


def _keep_harmless_suggestions(match: re.Match[str]) -> str:
    """Rewrite a "Did you mean" sentence without the destructive commands."""
    harmless = [command for command in match["commands"].split(", ") if command.strip("'") not in DESTRUCTIVE_COMMANDS]
    return f". Did you mean {', '.join(harmless)}?" if harmless else "."
