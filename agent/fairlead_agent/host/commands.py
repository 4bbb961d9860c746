"""Runs external programs with a timeout."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from fairlead_agent.effects import HostFailure
from fairlead_agent.timeouts import scale_timeout, timeout_unless_overloaded

DEFAULT_TIMEOUT_SECONDS = 20.0


@dataclass(frozen=True)
class CommandResult:
    """The exit code, stdout and stderr of a finished program."""

    code: int
    out: str
    err: str


class NoSuchProgram(HostFailure):
    """The program is not installed."""


async def run_command(argv: Sequence[str], stdin: str = "", seconds: float = DEFAULT_TIMEOUT_SECONDS) -> CommandResult:
    """Run a program to completion and return its result, whatever its exit code.

    Raises NoSuchProgram if it is not installed, and HostFailure if it takes longer than `seconds`.
    """
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(*argv, stdin=pipe, stdout=pipe, stderr=pipe)
    except FileNotFoundError:
        raise NoSuchProgram(f"command not found: {argv[0]}") from None
    try:
        async with timeout_unless_overloaded(seconds):
            out, err = await process.communicate(stdin.encode())
    except TimeoutError:
        raise HostFailure(f"`{' '.join(argv)}` timed out after {scale_timeout(seconds):g} s") from None
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    return CommandResult(process.returncode or 0, out.decode(errors="replace"), err.decode(errors="replace"))


async def run_checked(argv: Sequence[str], stdin: str = "", seconds: float = DEFAULT_TIMEOUT_SECONDS) -> str:
    """Run a program and return its stdout. Raises HostFailure with the last line of stderr for a nonzero exit code."""
    result = await run_command(argv, stdin, seconds)
    if result.code != 0:
        raise HostFailure(f"`{' '.join(argv)}` failed: {get_last_line(result.err) or f'exit code {result.code}'}")
    return result.out


def get_last_line(text: str) -> str:
    """Return the last non-blank line of the text, or "" if there is none."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1] if lines else ""
