"""The dashboard's Jinja environment and filters. All values are escaped, because they are untrusted."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from fairlead_controller.plan.catalog import REMOVAL_ORDER
from fairlead_wire.display import (
    applications,
    backups,
    component_counts,
    fleet_summary,
    formatting,
    rolling,
    security,
    tenants,
)
from fairlead_wire.display.log_excerpts import split_excerpt


def _render_code_spans(text: str) -> Markup:
    """Escape text and wrap the parts between backticks in `<code>` elements. Further lines are a quoted log."""
    headline, lines = split_excerpt(text)
    pieces = enumerate(headline.split("`"))
    spans = Markup().join(Markup("<code>{}</code>").format(piece) if index % 2 else piece for index, piece in pieces)
    return spans + _render_log(lines)


def _render_log(lines: Sequence[str]) -> Markup:
    return Markup('<samp class="excerpt">{}</samp>').format("\n".join(lines)) if lines else Markup()


def _render_time(moment: Any) -> Markup:
    """Render a `<time>` element, which the browser formats in its own time zone.

    The time is absolute, because a relative time would change every fragment each minute.
    """
    at = datetime.fromtimestamp(moment if isinstance(moment, float) else moment.seconds, UTC)
    return Markup('<time datetime="{}">{}</time>').format(f"{at:%Y-%m-%dT%H:%M:%SZ}", f"{at:%Y-%m-%d %H:%M} UTC")


TEMPLATES = Environment(
    loader=PackageLoader(__package__),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
TEMPLATES.filters |= {
    "code": _render_code_spans,
    "log": _render_log,
    "time": _render_time,
    "plain": formatting.get_short_name,
    "size": formatting.format_size,
    "counted": fleet_summary.format_count,
    "health": fleet_summary.get_node_health,
    "state": fleet_summary.get_cluster_state,
    "cells": fleet_summary.format_node_row,
    "component_counts": component_counts.describe_counts,
    "troubles": fleet_summary.group_concerns,
    "change": fleet_summary.describe_change,
    "current_phase": backups.describe_current_phase,
    "restoring": backups.is_restoring,
    "rolling": rolling.is_rolling,
    "undoable": backups.has_state_to_return_to,
    "schedule": backups.describe_schedule,
    "copies": backups.describe_copies,
    "application_state": applications.describe_state,
    "pods": applications.describe_pods,
    "requests": applications.describe_requests,
    "outdated_report": applications.describe_outdated_report,
    "certificate": applications.describe_certificate,
    "backup_data": applications.describe_data,
    "backup_age": applications.describe_off_site_backup,
    "security_fields": security.list_security_fields,
    "quota_share": tenants.format_share,
    "quota_rows": tenants.list_quota_rows,
    "usage_cells": tenants.list_usage_cells,
    "quoted": lambda word: shlex.quote(formatting.strip_controls(word)),  # Users paste this into a shell.
}
TEMPLATES.globals["components"] = ("agent", *sorted(REMOVAL_ORDER))


def load_macros(name: str) -> Any:
    """Return the macros of a template in `templates/parts` as callable attributes."""
    return TEMPLATES.get_template(f"parts/{name}.html").module
