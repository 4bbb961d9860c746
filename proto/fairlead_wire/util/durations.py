"""Converts durations such as "1h30m" to seconds."""

from __future__ import annotations

import re

_UNIT_SECONDS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "m": 60, "h": 3600, "d": 86_400}
_PART = re.compile(rf"(\d+\.?\d*|\.\d+)({'|'.join(_UNIT_SECONDS)})")


def to_seconds(duration: str) -> float:
    """Return the length of a duration. The caller validates the text, because Docker, Compose and the spec differ."""
    seconds = sum(float(count) * _UNIT_SECONDS[unit] for count, unit in _PART.findall(duration))
    return -seconds if duration.startswith("-") else seconds
