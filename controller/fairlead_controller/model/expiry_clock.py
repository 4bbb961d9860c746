"""The clock by which history expires, which follows a jump of the system clock only in part.

Each maintenance run moves the clock toward the system time, by at most twice the time since the previous run and at
most `MAX_STEP_SECONDS`. A boot with a wrong date therefore costs one step, which the correction of the date reverses.
After a long outage, the clock catches up at double speed.
"""

from __future__ import annotations

from dataclasses import dataclass

MAX_STEP_SECONDS = 35 * 24 * 3600.0
"""Enough for a controller that runs once a month, and far less than the retention."""


@dataclass(frozen=True)
class ExpiryClock:
    """The clock's Unix `time` as of the system time `checked_at`, which is 0 before the first run.

    No history expires during the remaining `hold_seconds`. The upgrade from a release without expiry sets them.
    """

    time: float = 0.0
    checked_at: float = 0.0
    hold_seconds: float = 0.0

    def advance_to(self, now: float) -> ExpiryClock:
        """Return the clock as of the system time `now`."""
        if not self.checked_at:
            return ExpiryClock(now, now, self.hold_seconds)
        elapsed = now - self.checked_at
        max_step = min(2 * abs(elapsed), MAX_STEP_SECONDS)
        step = max(-max_step, min(now - self.time, max_step))
        hold_seconds = max(0.0, self.hold_seconds - step) if self.hold_seconds else 0.0
        return ExpiryClock(self.time + step, now, hold_seconds)
