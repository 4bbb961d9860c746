"""Limits the renewals of a fleet certificate while the clocks of the node and the controller differ."""

from __future__ import annotations

import asyncio
import logging
from math import inf

from fairlead_agent.machine import renewal

_log = logging.getLogger(__name__)

DISRUPTIVE_RETRY_SECONDS = 6 * 3600.0
"""The wait before a renewal that interrupts something that works: an open session or a running seed."""


class RenewalLimit:
    """Remembers when a renewal returned a certificate that was due at once. Waits use the monotonic clock."""

    def __init__(self) -> None:
        self._skewed_at = -inf

    def record_renewal(self, not_before: float, not_after: float, now: float) -> None:
        """Start the wait if the new certificate is already due at the Unix time `now`, and otherwise end it."""
        self._skewed_at = -inf
        if renewal.is_renewal_due(not_before, not_after, now):
            self._skewed_at = asyncio.get_running_loop().time()
            _log.warning("%s", renewal.describe_clock_skew(not_before, not_after, now))

    def has_waited(self, seconds: float) -> bool:
        """Return whether the last renewal was effective, or is at least `seconds` ago."""
        return asyncio.get_running_loop().time() - self._skewed_at >= seconds
