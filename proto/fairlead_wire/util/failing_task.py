"""The record of a background task that keeps failing. It is separate from the supervisor, so pure code can read it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class FailingTask:
    """A background task of the controller or of an agent that has failed several times in a row."""

    name: str
    """The name under which the program logs the task's errors."""
    failures: int
    since: float
    """The Unix time of the first of these failures."""
    error_type: str
    """The class of the latest error. Only the log has its message, which could contain a secret."""
