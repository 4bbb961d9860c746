"""Simulates the fault schedule of a seed, and describes how to replay a failure."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_testing.simulation.fleet import simulate
from fairlead_testing.simulation.schedule import generate_schedule

_TAIL_LINES = 60


@dataclass(frozen=True)
class SeedOutcome:
    """The result of simulating one seed. `broken` describes the failure, or is "" on success."""

    seed: int
    digest: str
    broken: str = ""
    tail: str = ""

    def __str__(self) -> str:
        replay_command = f"FAIRLEAD_SEED={self.seed} FAIRLEAD_SCHEDULES=1 pytest tests/simulation -k random_fault"
        return f"seed {self.seed}: {self.broken}\n{self.tail}\nTo print the whole trace, run: {replay_command}"


def simulate_seed(seed: int, lines: int = _TAIL_LINES) -> SeedOutcome:
    """Simulate one seed. On failure, include the last `lines` of the trace, or all of it for 0."""
    schedule = generate_schedule(seed)
    result = simulate(schedule)
    if not result.broken:
        return SeedOutcome(seed, result.trace.digest)
    trace_tail = "\n".join((str(schedule), *result.trace.lines[-lines:]))
    return SeedOutcome(seed, result.trace.digest, result.broken, trace_tail)
