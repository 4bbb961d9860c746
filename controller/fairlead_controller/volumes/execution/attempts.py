"""The progress of a phase, and the decision whether its error is retried."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.plan.operations.volumes import UNSTOPPABLE_PHASES
from fairlead_controller.wiring.ports import SessionOver
from fairlead_wire.errors import Missing, Unreachable
from fairlead_wire.reasons import Reason

PATIENCE_SECONDS = 120.0
"""How long a phase is retried while an agent or the API server is unreachable, as during a restart."""
MAX_OUTAGES = 5
"""How many interrupted transfers of a phase restart that time. A node may disconnect in every transfer."""


@dataclass
class Attempt:
    """The progress of an operation's current phase, and the error that it retries."""

    transferred_bytes: int = 0
    waits_for: str = ""
    started_at: float = inf
    """The Unix time at which the phase first left the queue."""
    is_captured: bool = False
    """Whether later writes cannot reach a release's copy, although it is not uploaded yet."""

    def count_bytes(self, count: int) -> None:
        """Add to the bytes that were sent to or read from the bucket."""
        self.transferred_bytes += count


@dataclass
class RetryPolicy:
    """The retries of one phase. The first error sets `deadline`, in the time of the event loop."""

    phase: VolumePhase
    deadline: float = inf
    _outages: int = 0
    _transferred_bytes: int = 0

    def should_retry(self, error: Exception, transferred_bytes: int, now: float) -> bool:
        """Record an error and the total bytes so far, and return whether the phase runs again."""
        is_outage = isinstance(error, SessionOver) or getattr(error, "reason", "") == Reason.NODE_AWAY
        has_progressed = transferred_bytes > self._transferred_bytes
        self._transferred_bytes = transferred_bytes
        if is_outage and has_progressed and self._outages < MAX_OUTAGES:
            self._outages += 1
            self.deadline = inf
        self.deadline = min(self.deadline, now + PATIENCE_SECONDS)

        if self.phase is VolumePhase.INSTALL and isinstance(error, Missing):
            return False
        if self.phase in UNSTOPPABLE_PHASES:
            return True
        return isinstance(error, Unreachable) and now <= self.deadline
