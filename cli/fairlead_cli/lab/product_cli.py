"""Runs the installed `fairlead` and `fairlead-controller` commands as child processes, as a user would."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import CommandResult, StepError, try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.lab.names import Lab

CALL_TIMEOUT_SECONDS = 60.0


def find_executable(name: str) -> Path:
    """Return the path of a Fairlead command, from the Python interpreter's directory or else from PATH.

    Raises StepError if the command is not installed.
    """
    local_path = Path(sys.executable).parent / name
    if local_path.exists():
        return local_path
    on_path = shutil.which(name)
    if on_path is None:
        raise StepError(f"command `{name}` not found", "Reinstall Fairlead, which includes this command")
    return Path(on_path)


def format_executable(name: str) -> str:
    """Return what a user must type to run a Fairlead command: its name if it is on PATH, otherwise its path."""
    path = find_executable(name)
    return name if shutil.which(name) == str(path) else shorten_path(path)


def format_command_line(command: str) -> str:
    """Rewrite the first word of a `fairlead` command line so that it works in the current directory."""
    name, blank, rest = command.partition(" ")
    return f"{format_executable(name)}{blank}{rest}"


def shorten_path(path: Path) -> str:
    """Format a path relative to the current directory or the home directory, if possible."""
    for base, prefix in ((Path.cwd(), ""), (Path.home(), "~/")):
        if path.is_relative_to(base):
            return f"{prefix}{path.relative_to(base)}"
    return str(path)


def try_fairlead(
    lab: Lab, *arguments: str, timeout: float = CALL_TIMEOUT_SECONDS, on_line: ReportStatus | None = None
) -> CommandResult:
    """Run a `fairlead` command against the lab's controller and return its result, even if it fails."""
    argv = [str(find_executable("fairlead")), "--context", lab.name, *arguments]
    return try_command(argv, timeout=timeout, on_line=on_line)


def run_fairlead(
    lab: Lab, *arguments: str, timeout: float = CALL_TIMEOUT_SECONDS, on_line: ReportStatus | None = None
) -> str:
    """Run a `fairlead` command against the lab's controller and return its output.

    Raises StepError with the command's own error text, which already includes the next step.
    """
    result = try_fairlead(lab, *arguments, timeout=timeout, on_line=on_line)
    if not result.ok:
        message = (result.errors.strip() or result.output.strip() or f"exit code {result.code}").rstrip(".")
        raise StepError(
            f"`fairlead {' '.join(arguments[:2])}` failed: {message}",
            f"See the controller's log in {lab.directory}/controller{'-*' if lab.controllers > 1 else ''}.log",
        )
    return result.output


def run_fairlead_json(lab: Lab, *arguments: str, timeout: float = CALL_TIMEOUT_SECONDS) -> Any:
    """Run a `fairlead` command with `-o json` and return the parsed output."""
    return json.loads(run_fairlead(lab, *arguments, "-o", "json", timeout=timeout))
