"""A daily time window in UTC. Times are Unix times."""

from __future__ import annotations

from dataclasses import dataclass

DAY_SECONDS = 86_400
WINDOW_PATTERN = r"^([01]?[0-9]|2[0-3]):[0-5][0-9]-(([01]?[0-9]|2[0-3]):[0-5][0-9]|24:00)$"


@dataclass(frozen=True)
class DailyWindow:
    """A window that opens `start_seconds` after each midnight. It can stay open across the next midnight."""

    start_seconds: int
    length_seconds: int

    @classmethod
    def parse(cls, text: str) -> DailyWindow:
        """Return the window for a text that matches `WINDOW_PATTERN`. Equal times give a length of 0."""
        start, end = map(_parse_time_of_day, text.split("-"))
        return cls(start, (end - start) % DAY_SECONDS)

    def is_open(self, time: float) -> bool:
        """Return whether a time is in the window, which excludes its end."""
        return time - self.find_last_opening(time) < self.length_seconds

    def find_last_opening(self, time: float) -> float:
        """Return when the window last opened, at or before a time."""
        days = (time - self.start_seconds) // DAY_SECONDS
        return days * DAY_SECONDS + self.start_seconds

    def find_open_time(self, earliest: float) -> float:
        """Return the first time in the window, at or after `earliest`."""
        return earliest if self.is_open(earliest) else self.find_last_opening(earliest) + DAY_SECONDS


def _parse_time_of_day(text: str) -> int:
    hours, minutes = text.split(":")
    return int(hours) * 3600 + int(minutes) * 60
