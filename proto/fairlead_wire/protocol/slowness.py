"""How much longer the controller and the agent wait for a server that is slow but running."""

from __future__ import annotations

SLOW_FACTOR = 10
MAX_EXTENSION_SECONDS = 3600.0


def extend_timeout(seconds: float) -> float:
    """Return the length of a timeout on a slow server."""
    return min(seconds * SLOW_FACTOR, seconds + MAX_EXTENSION_SECONDS)
