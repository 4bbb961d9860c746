"""Runs `docker` commands against the host's Docker Engine, which runs the lab's containers."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import CommandResult, StepError, run_checked, try_command
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS

CALL_TIMEOUT_SECONDS = 60.0
ADVICE = "Run `docker info` to check that Docker is running, then run the command again"


def run(*arguments: str, timeout: float = STALL_TIMEOUT_SECONDS, advice: str = ADVICE, stdin: str | None = None) -> str:
    """Run a `docker` command and return its output. Raises StepError if it fails."""
    return run_checked(["docker", *arguments], timeout=timeout, advice=advice, stdin=stdin)


def try_run(*arguments: str, timeout: float = CALL_TIMEOUT_SECONDS, stdin: str | None = None) -> CommandResult:
    """Run a `docker` command and return its result, even if it fails."""
    return try_command(["docker", *arguments], timeout=timeout, stdin=stdin)


def inspect(kind: str, name: str) -> dict[str, Any] | None:
    """Return the `docker inspect` data of a container, image, network or volume, or None if it does not exist.

    Raises StepError if Docker does not respond.
    """
    result = try_run(kind, "inspect", name)
    if result.ok:
        details: list[dict[str, Any]] = json.loads(result.output)
        return details[0]
    if "no such" in result.errors.lower() or "not found" in result.errors.lower():
        return None
    raise StepError(f"cannot inspect Docker {kind} {name}: {result.last_message}", ADVICE)


def is_running(container: str) -> bool:
    """Return whether a container exists and is running."""
    details = inspect("container", container)
    return bool(details and details["State"]["Running"])


def list_names(kind: str, label: str) -> list[str]:
    """Return the names of all containers, networks or volumes with a label."""
    all_flag = ["--all"] if kind == "container" else []
    field = "{{.Names}}" if kind == "container" else "{{.Name}}"
    return run(kind, "ls", *all_flag, "--filter", f"label={label}", "--format", field).split()


def extract_archive(container: str, archive: Path) -> None:
    """Extract a tar archive into the root directory of a container."""
    run_checked(
        ["docker", "cp", "-", f"{container}:/"], timeout=CALL_TIMEOUT_SECONDS, advice=ADVICE, stdin_file=archive
    )


def load_archive(node: str, archive: Path, timeout: float) -> None:
    """Load an image archive into a server's Docker Engine."""
    arguments = ["docker", "exec", "-i", node, "docker", "load", "--quiet"]
    run_checked(
        arguments,
        timeout=timeout,
        advice=f"Run `docker exec {node} df -h` to check for a full disk",
        stdin_file=archive,
    )


def run_on_node(
    node: str, script: str, *, timeout: float = CALL_TIMEOUT_SECONDS, stdin: str | None = None
) -> CommandResult:
    """Run a shell script on a lab server and return its result, even if it fails."""
    interactive = ["-i"] if stdin is not None else []
    return try_run("exec", *interactive, node, "sh", "-c", script, timeout=timeout, stdin=stdin)


def read_logs(container: str, lines: int = 8) -> str:
    """Return the last lines of a container's log, for an error message."""
    result = try_run("logs", "--tail", str(lines), container)
    return (result.output + result.errors).strip() or "(the log is empty)"
