"""Runs build tools with a timeout, streams their output, and stops them when the CLI is interrupted."""

from __future__ import annotations

import subprocess
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from fairlead_cli.images.errors import ImageError
from fairlead_cli.system.child_process import read_output_lines, start_process

MAX_ERROR_LINES = 12  # the last output lines of a failed command that its error includes
GRACE_SECONDS = 5.0


def run_tool(
    command: Sequence[str],
    *,
    timeout: float,
    advice: str,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    on_line: Callable[[str], None] | None = None,
    on_tick: Callable[[], None] | None = None,
) -> str:
    """Run a command and return its standard output and standard error, combined.

    `timeout` limits the seconds without output, so a slow command continues while it makes progress. `env` is added to
    the current environment. `on_line` receives each line, and `on_tick` is called for each second without output. The
    process has always exited when this function returns or raises.

    Raises ImageError if the program is missing, fails or times out. The error has the last lines of output, and
    `advice` as its next step.
    """
    try:
        process = start_process(command, cwd=cwd, env=env, stderr=subprocess.STDOUT)
    except FileNotFoundError as error:
        raise ImageError(f"`{command[0]}` is not installed.", advice) from error
    lines: list[str] = []
    try:
        for line in read_output_lines(process, timeout, extend_on_output=True):
            if line is None:
                if on_tick:
                    on_tick()
                continue
            lines.append(line.rstrip("\n"))
            if on_line:
                on_line(lines[-1])
    finally:
        _stop_process(process)
    if process.returncode != 0:
        advice = advice if process.returncode > 0 else f"Check whether this machine is overloaded. {advice}"
        raise ImageError(format_failure(command, process.returncode, lines, timeout), advice)
    return "\n".join(lines)


def format_failure(command: Sequence[str], code: int, lines: Sequence[str], timeout: float) -> str:
    """Format the error message for a failed command.

    A negative exit code means that it was stopped after the timeout.
    """
    outcome = f"exited with code {code}" if code >= 0 else f"timed out after {timeout:.0f} s without output"
    last_lines = "\n".join(f"    {line}" for line in deque(lines, MAX_ERROR_LINES))
    return (
        f"`{' '.join(command[:4])}` {outcome}:\n{last_lines}\n"
        if last_lines
        else f"`{' '.join(command[:4])}` {outcome}."
    )


def _stop_process(process: subprocess.Popen[str]) -> None:
    """Terminate a process that is still running, and kill it if it outlasts the grace period."""
    if process.poll() is None:
        process.terminate()
        try:
            process.wait(timeout=GRACE_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    if process.stdout is not None:
        process.stdout.close()
