"""Parses `--since` and `--until` values like Docker. The current time is always a parameter.

A value is a duration before now ("10m", "1h30m"), a Unix timestamp, or an RFC 3339 time. The smaller units and the time
zone are optional, and the default zone is the local one.
"""

from __future__ import annotations

import re
from datetime import datetime, timedelta

from fairlead_wire.errors import Invalid
from fairlead_wire.util.durations import to_seconds

_DURATION = re.compile(r"[+-]?((\d+\.?\d*|\.\d+)(ns|us|µs|ms|s|m|h))+")
_UNIX_TIMESTAMP = re.compile(r"\d{1,11}(\.\d{1,9})?")
_DATE = re.compile(
    r"(?P<day>\d{4}-\d\d-\d\d)"
    r"(?:T(?P<hour>\d\d)(?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?:\.(?P<fraction>\d{1,9}))?)?)?)?"
    r"(?P<zone>[zZ]|[+-]\d\d:\d\d)?"
)


def parse_go_duration(text: str) -> float:
    """Parse a Go duration such as "10m", "1h30m" or "500ms" into seconds.

    Raises ValueError for any other text.
    """
    if not _DURATION.fullmatch(text):
        raise ValueError(f"{text!r} is not a valid duration (use a value such as 30s or 1m30s)")
    return to_seconds(text)


def parse_time_option(text: str, now: float, option: str) -> float:
    """Parse a `--since` or `--until` value into a Unix timestamp, or 0 if it is empty.

    Raises Invalid with a message that names `option`.
    """
    if not text:
        return 0.0
    if _DURATION.fullmatch(text):
        return now - parse_go_duration(text)
    if _UNIX_TIMESTAMP.fullmatch(text):
        return float(text)
    if date := _DATE.fullmatch(text):
        try:
            return _date_to_timestamp(date)
        except (ValueError, OverflowError):
            pass
    raise Invalid(
        f"Invalid {option} value {text!r}: expected a duration or a timestamp.",
        "Use a value such as 10m, 2026-11-26T15:00:00, 2026-11-26T15:00:00Z or a Unix timestamp.",
    )


def _date_to_timestamp(date: re.Match[str]) -> float:
    """Convert a matched `--since` or `--until` date to a Unix timestamp, using local time if it has no zone."""
    clock = f"{date['hour'] or '00'}:{date['minute'] or '00'}:{date['second'] or '00'}"
    zone = (date["zone"] or "").upper().replace("Z", "+00:00")
    date_time = datetime.fromisoformat(f"{date['day']}T{clock}{zone}")
    if not zone:
        date_time = date_time.astimezone()
    return (date_time + timedelta(seconds=float(f"0.{date['fraction'] or 0}"))).timestamp()
