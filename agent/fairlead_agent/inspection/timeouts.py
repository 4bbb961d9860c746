"""Extends all timeouts of one host inspection, which the controller requests for a slow or busy server."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_FACTOR = ContextVar("timeout_factor", default=1)


@contextmanager
def extend_timeouts(factor: int) -> Iterator[None]:
    """Multiply the inspection timeouts in this block, including those of its tasks and threads. 0 means 1."""
    token = _FACTOR.set(max(1, factor))
    try:
        yield
    finally:
        _FACTOR.reset(token)


def scale_timeout(seconds: float) -> float:
    """Return the length of a timeout in the current inspection."""
    return seconds * _FACTOR.get()
