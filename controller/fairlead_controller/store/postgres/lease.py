"""Tracks for how long a connection is known to keep its locks.

A standby terminates the leader's connection only after PostgreSQL has seen no statement on it for `FAILOVER_SECONDS`. A
statement that PostgreSQL confirmed therefore protects the lock for that long, counted from when it was sent.
PostgreSQL's own timeouts would miss a client that freezes in a batch. A promoted replica has no locks, so a standby
waits there until the lease has expired.
"""

from __future__ import annotations

import time

LEASE_SECONDS = 8.0
"""The leader stops acting this long after it sent the last statement that PostgreSQL confirmed."""
FAILOVER_SECONDS = 10.0
"""A standby terminates a lock holder's connection after this much silence, by PostgreSQL's clock."""


def read_clock() -> float:
    """Return monotonic seconds. On Linux, the clock includes the time for which the machine was suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Lease:
    """A lease that expires `seconds` after its last renewal. An expired lease never becomes valid again."""

    def __init__(self, seconds: float, now: float) -> None:
        self._seconds = seconds
        self._renewed_at = now
        self._is_revoked = False

    @property
    def seconds(self) -> float:
        """The duration of the lease."""
        return self._seconds

    def is_valid(self, now: float) -> bool:
        """Return whether the lease is neither expired nor revoked."""
        return not self._is_revoked and now - self._renewed_at < self._seconds

    def renew(self, sent_at: float, now: float) -> None:
        """Extend a valid lease, because PostgreSQL responded to a statement that was sent at `sent_at`."""
        if self.is_valid(now):
            self._renewed_at = max(self._renewed_at, sent_at)

    def set_duration(self, seconds: float, now: float) -> None:
        """Change the duration of a valid lease."""
        if self.is_valid(now):
            self._seconds = seconds

    def revoke(self) -> None:
        """Invalidate the lease permanently."""
        self._is_revoked = True
