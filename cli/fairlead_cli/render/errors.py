"""Prints errors with their message, their list of problems and the next step, and without a traceback."""

from __future__ import annotations

import sys
from collections.abc import Iterable

from fairlead_cli.render.console import colorize, print_err
from fairlead_wire.errors import FairleadError, Problem
from fairlead_wire.reasons import Reason


def format_error(error: FairleadError) -> str:
    """Format an error as its message, one line for each problem, and the next step."""
    lines = [f"{colorize('Error:', 'red', sys.stderr)} {error.message}"]
    problems = _merge_equal_problems(error.problems) if error.reason == Reason.CHECKS_FAILED else error.problems
    lines += [f"  {problem}" for problem in problems]
    if error.next_step:
        lines.append(f"  → {error.next_step}")
    return "\n".join(lines)


def _merge_equal_problems(problems: Iterable[Problem]) -> list[Problem]:
    """Return one problem for each failed preflight check that several nodes share."""
    nodes_by_text: dict[str, list[str]] = {}
    for problem in problems:
        nodes_by_text.setdefault(problem.what, []).append(problem.where)
    return [Problem(", ".join(filter(None, nodes)), text) for text, nodes in nodes_by_text.items()]


def print_error(error: FairleadError) -> None:
    """Print an error to standard error."""
    print_err(format_error(error))


def print_usage_error(message: str, command: str) -> None:
    """Print a usage error to standard error, with a pointer to the command's `--help`."""
    print_err(format_error(FairleadError(message, f"Run `{command} --help` for usage.")))
