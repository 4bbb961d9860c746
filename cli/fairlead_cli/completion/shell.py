"""Shell completion: typer completes commands and options, and the controller supplies resource names.

Errors are never written to the terminal, because the user is typing in it.
"""

from __future__ import annotations

import os
from contextlib import redirect_stderr
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from typer.completion import completion_init  # type: ignore[attr-defined]  # for its own use only

from fairlead_cli.local_state import contexts

REMOTE_KINDS = ("CLUSTER", "NODE", "WAITING", "CONTAINER", "HOSTNAME|NODE|COMPONENT|CLUSTER|RELEASE")
"""The metavars whose values are fetched from the controller."""


def print_completions(command: Any, variable: str) -> int:
    """Print the completions for the command line and return the exit code that the shell script expects.

    `variable` is the environment variable in which the script passes its request.
    """
    completion_init()
    install_name_completers(command)
    with Path(os.devnull).open("w") as devnull, redirect_stderr(devnull):
        try:
            command.main(args=[], prog_name="fairlead", complete_var=variable, standalone_mode=False)
        except SystemExit as system_exit:
            return int(system_exit.code or 0)
        except Exception:
            return 1
    return 0


def install_name_completers(command: Any) -> None:
    """Add resource name completion to the parameters of a command and its subcommands, based on their metavars."""
    for subcommand in getattr(command, "commands", {}).values():
        install_name_completers(subcommand)
    for parameter in command.params:
        kind = (parameter.metavar or "").strip("[].")
        if kind in (*REMOTE_KINDS, "CONTEXT"):
            parameter.shell_complete = partial(_complete_name, kind)


def _complete_name(kind: str, context: Any, incomplete: str) -> list[Any]:
    """Return completion items for the names of a kind that start with `incomplete`."""
    names = contexts.names() if kind == "CONTEXT" else _fetch_remote_names(kind, context)
    return [SimpleNamespace(value=name, help=None) for name in names if name.startswith(incomplete)]


def _fetch_remote_names(kind: str, context: Any) -> list[str]:
    """Fetch the resource names of a kind from the controller that the command line selects."""
    import asyncio

    # lazy, so that commands and options complete faster
    from fairlead_cli.completion.names import fetch_names

    return asyncio.run(fetch_names(kind, context.find_root().params.get("name") or "", context.params))
