"""Exponential backoff with full jitter (Brooker, "Exponential Backoff And Jitter", AWS Architecture Blog, 2015)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice

INITIAL_DELAY_SECONDS = 0.5
MAX_DELAY_SECONDS = 30.0
RECONNECT_ATTEMPTS = 3
SESSIONS_PER_SECOND = 200
"""The rate of new agent sessions that a controller handles comfortably on one core."""
# A shorter session counts as a failure. For example, two servers with the same identity terminate each other's
# sessions, and would otherwise do so several times per second.
_STABLE_SESSION_SECONDS = 30.0
_MAX_SHORT_SESSIONS = 10
_LARGE_SPREAD_SECONDS = 10.0
"""A fleet with a longer spread keeps its full backoff, because a controller needs that long for all its agents."""
# A standby takes over within seconds, so the first attempts after a session stay frequent: for about a minute.
_FAILOVER_DELAY_SECONDS, _FAILOVER_ATTEMPTS = 4.0, 30


def generate_delays(
    random: Callable[[], float], initial: float = INITIAL_DELAY_SECONDS, maximum: float = MAX_DELAY_SECONDS
) -> Iterator[float]:
    """Yield an endless series of retry delays in seconds. `random` returns numbers in [0, 1)."""
    ceiling = initial
    while True:
        yield random() * ceiling
        ceiling = min(maximum, ceiling * 2)


def compute_reconnect_spread(agents: int) -> float:
    """Return the seconds over which this many agents should spread their reconnects, so that no handshake times out."""
    return min(agents / SESSIONS_PER_SECOND, MAX_DELAY_SECONDS)


class ReconnectBackoff:
    """Computes how long an agent waits before it opens its next session.

    The first attempt after a stable session comes soon, because usually only that connection broke. If the attempt
    fails, the controller is unreachable for all agents, so they must spread out their reconnects.
    """

    def __init__(self, random: Callable[[], float]) -> None:
        self._random, self._delays = random, generate_delays(random)
        self._short_sessions, self._spread, self._failover_attempts = 0, 0.0, 0
        self.extra_timeout = 0.0
        """Extra seconds to wait for the controller's welcome, because the whole fleet may be ahead in the queue."""

    def get_delay_after_session(self, duration: float, spread: float) -> float:
        """Return the delay in seconds after a session that lasted `duration` seconds.

        `spread` is the reconnect spread from that session's welcome message.
        """
        self._short_sessions = (
            0 if duration >= _STABLE_SESSION_SECONDS else min(self._short_sessions + 1, _MAX_SHORT_SESSIONS)
        )
        self._delays, self._spread = (
            islice(generate_delays(self._random), self._short_sessions, None),
            min(spread, MAX_DELAY_SECONDS),
        )
        self.extra_timeout, self._failover_attempts = self._spread, _FAILOVER_ATTEMPTS
        return next(self._delays)

    def get_delay_after_failure(self) -> float:
        """Return the delay in seconds after a failed connection attempt."""
        if self._spread > INITIAL_DELAY_SECONDS * 2 ** (self._short_sessions + 1):
            self._delays, self._spread = generate_delays(self._random, self._spread), 0.0
        delay, limit = next(self._delays), max(_FAILOVER_DELAY_SECONDS, self.extra_timeout)
        self._failover_attempts -= 1
        if self._failover_attempts >= 0 and limit < _LARGE_SPREAD_SECONDS and delay > limit:
            return self._random() * limit
        return delay
