"""What may be sent again after a connection broke in the middle. What is not named here never is. Pure."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from typing import Any

_READING = ("Get", "List", "Find", "Inspect", "Validate", "Plan", "Explain", "Verify")


def is_repeatable(method: str, fields: Container[str]) -> bool:
    """Whether a call with one answer only reads, or is done once however often it comes. `fields`: of its request."""
    return method.startswith(_READING) or "request_id" in fields


def _behind_the_event(request: Any, answer: Any) -> None:
    request.after_id = answer.event.id


def _behind_the_lines(request: Any, answer: Any) -> None:
    request.after = max((line.number for line in answer.lines), default=request.after)


def _anew(request: Any, answer: Any) -> None:
    """Each call begins with how things are then."""


WATCHES: Mapping[str, Callable[[Any, Any], None]] = {
    "WatchEvents": _behind_the_event,
    "WatchAudit": _behind_the_lines,
    "WatchOperation": _anew,
    "WatchFleet": _anew,
    "WatchStats": _anew,
}
"""Streams that go on after a break, each with what makes its request go on after an answer."""
