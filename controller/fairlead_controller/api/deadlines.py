"""Limits the optional waits of an API call, so that the call still responds before the caller's deadline."""

from __future__ import annotations

from typing import Any


def compute_wait_timeout(context: Any, limit: float) -> float:
    """Return how many seconds the call can wait for agents, at most `limit`."""
    remaining: float | None = context.time_remaining()
    return limit if remaining is None else min(limit, remaining * 0.7)
