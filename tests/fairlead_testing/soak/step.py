"""The definition of a step, and the seeded order of the steps."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING

from fairlead_testing.soak.history import KnownFault, Probe

if TYPE_CHECKING:
    from fairlead_testing.soak.cluster import Soak


@dataclass(frozen=True)
class Step:
    """One operation or fault, and its expected effect on the workload.

    `run` returns when its last command has succeeded, or as soon as the controller reports `ready`. `limits` has the
    seconds for which a probe may fail. All other probes must not fail at all. `known_faults` has the problems that
    Fairlead still has, by probe or check. `after` names a step that runs earlier with every seed.
    """

    name: str
    run: Callable[[Soak], None]
    limits: Mapping[Probe, float] = field(default_factory=dict)
    known_faults: Mapping[str, KnownFault] = field(default_factory=dict)
    after: str = ""


def order_steps(steps: Sequence[Step], seed: int) -> list[Step]:
    """Shuffle the steps, and postpone each until its `after` has run."""
    waiting = Random(seed).sample(list(steps), len(steps))
    ordered: dict[str, Step] = {}
    while waiting:
        step = next(step for step in waiting if not step.after or step.after in ordered)
        waiting.remove(step)
        ordered[step.name] = step
    return list(ordered.values())
