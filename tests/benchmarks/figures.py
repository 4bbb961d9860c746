"""A figure, its budget, and whether it is met."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

NONE = "-"


@dataclass(frozen=True)
class Figure:
    """`values` in `unit`, as measured one after the other; the least is best. `budget` 0: for information.

    `case`: which of several that it was measured for; they stand side by side.
    """

    name: str
    unit: str
    budget: float
    values: tuple[float, ...]
    remark: str = ""
    case: str = ""

    @property
    def middle(self) -> float:
        return median(self.values)

    @property
    def met(self) -> bool:
        return not self.budget or self.middle <= self.budget

    @property
    def limit(self) -> str:
        return f"≤ {self.budget:.3g} {self.unit}".rstrip() if self.budget else NONE

    @property
    def amount(self) -> str:
        return f"{written(self.middle)} {self.unit}".rstrip()

    @property
    def row(self) -> str:
        """A row of the table in docs/benchmarks.md."""
        spread = f"{written(min(self.values))} … {written(max(self.values))}" if len(self.values) > 1 else "once"
        mark = ("yes" if self.met else "**no**") if self.budget else NONE
        return f"| {self.name} | {self.limit} | {self.amount} | {spread} | {mark} | {self.remark} |"


def written(value: float) -> str:
    """Three digits that count."""
    if value >= 100 or not value:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def ratio(name: str, budget: float, ours: Sequence[float], floor: Sequence[float]) -> Figure:
    """Ours by the floor, pair by pair, as they were measured in turn."""
    pairs = tuple(mine / theirs for mine, theirs in zip(ours, floor, strict=True))
    remark = f"medians {written(median(ours))} s and {written(median(floor))} s"
    return Figure(name, "", budget, pairs, remark)
