"""Benchmark measurements and their budgets."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

NONE = "-"


@dataclass(frozen=True)
class Measurement:
    """The repeated samples of one benchmark, where lower is better. A `budget` of 0 means informational.

    `case` names the variant that was measured. `must_be_zero` is the budget of a count of failures.
    """

    name: str
    unit: str
    budget: float
    values: tuple[float, ...]
    remark: str = ""
    case: str = ""
    must_be_zero: bool = False

    @property
    def title(self) -> str:
        return f"{self.name} ({self.case})" if self.case else self.name

    @property
    def median_value(self) -> float:
        return median(self.values)

    @property
    def has_budget(self) -> bool:
        return self.must_be_zero or self.budget > 0

    @property
    def is_within_budget(self) -> bool:
        return not self.has_budget or self.median_value <= self.budget

    @property
    def limit(self) -> str:
        budget = f"{self.budget:.3g}" if self.budget < 100 else f"{self.budget:.0f}"
        return f"≤ {budget} {self.unit}".rstrip() if self.has_budget else NONE

    @property
    def amount(self) -> str:
        """The median with its unit, in bold if it misses the budget."""
        text = f"{format_value(self.median_value)} {self.unit}".rstrip()
        return text if self.is_within_budget else f"**{text}**"

    @property
    def row(self) -> str:
        """A row of the table in docs/reference/benchmarks.md."""
        lowest, highest = format_value(min(self.values)), format_value(max(self.values))
        spread = f" ({lowest}\N{EN DASH}{highest})" if len(self.values) > 1 else ""
        remark = f". {self.remark}" if self.remark else ""
        return f"| {self.title} | {self.limit} | {self.amount}{spread}{remark} |"


def format_value(value: float) -> str:
    """Format a number with about three significant digits."""
    if value >= 100 or not value:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def compare_timings(
    name: str, budget: float, timings: Sequence[float], baseline: Sequence[float], baseline_name: str = "baseline"
) -> Measurement:
    """Build a measurement whose result is the ratio of the two medians, so that a reader can check it."""
    reference = median(baseline)
    remark = f"Fairlead {format_value(median(timings))} s, {baseline_name} {format_value(reference)} s"
    return Measurement(name, "", budget, tuple(timing / reference for timing in timings), remark)
