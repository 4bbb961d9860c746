"""Turns the usage of a node or a tenant into the SVG paths of its charts. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

from fairlead.api.v1 import tenants_pb2
from fairlead_controller.model.tenant_usage import DAY_SECONDS, Month
from fairlead_controller.model.usage_history import DAY, MONTH, UsageHistory
from fairlead_wire.display.tenants import USAGE_COLUMNS

_TITLES = {"cpu": "CPU", "memory": "Memory", "disk": "Fullest disk"}


@dataclass(frozen=True)
class Chart:
    """One resource over one period. The paths use one unit per slot, and a height of 100.

    `highest` is the largest percentage, or None if the period has no samples.
    """

    title: str
    period: str
    width: int
    line: str
    area: str
    highest: int | None


def build_charts(history: UsageHistory, now: float) -> list[Chart]:
    """Return the charts of each resource, for 24 hours and for 30 days."""
    periods = (("24 hours", DAY, history.day), ("30 days", MONTH, history.month))
    return [
        _build_chart(title, label, series.list_values(period, now, resource))
        for resource, title in _TITLES.items()
        for label, period, series in periods
    ]


def build_tenant_charts(
    tenant: tenants_pb2.Tenant, days: Sequence[tenants_pb2.UsagePeriod], month: Month
) -> list[Chart]:
    """Return the chart of each requested and used resource, with a month's daily averages as a share of the quota."""
    periods = {period.start_time.seconds // DAY_SECONDS: period for period in days}
    charts = []
    for field, (title, coverage_field) in USAGE_COLUMNS.items():
        resource = field.partition("_")[0]
        quota = getattr(tenant, resource).quota / (1 if resource == "cpu" else 2**30)
        shares = {
            day: round(100 * getattr(period, field) / full_hours)
            for day, period in periods.items()
            if (full_hours := quota * getattr(period, coverage_field) / 3600)
        }
        charts.append(_build_chart(title, str(month), [shares.get(day) for day in month.days]))
    return charts


def _build_chart(title: str, period: str, values: Sequence[int | None]) -> Chart:
    """Draw each run of known values separately, so that an outage is a gap and not a line."""
    line = ""
    area = ""
    start = 0
    for is_known, group in groupby(values, lambda value: value is not None):
        heights = [100 - min(value or 0, 100) for value in group]
        end = start + len(heights)
        if is_known:
            middles = "".join(f" {slot}.5,{height}" for slot, height in enumerate(heights, start))
            path = f"M{start},{heights[0]}{middles} {end},{heights[-1]}"
            line += path
            area += f"{path}V100H{start}Z"
        start = end
    highest = max((value for value in values if value is not None), default=None)
    return Chart(title, period, len(values), line, area, highest)
