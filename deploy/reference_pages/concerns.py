"""Renders the table of status checks as a Markdown page."""

from __future__ import annotations

from fairlead_controller.plan.status import facts
from fairlead_controller.plan.status.checks import CHECKS, StatusCheck
from reference_pages.markdown import escape_text, format_table

PAGE = """\
# Concern codes

A concern is a current error or warning. `fairlead status`, `fairlead node show`, `fairlead why`, the dashboard and the
metric `fairlead_concerns` all show the results of the same status checks.

Each concern has a stable `code` in JSON output and in the API. Scripts should test the code, because messages can
change. A new release can add codes.

## Errors

An error in a cluster or on one of its nodes makes that cluster `degraded`, unless a change is in progress. An error
that is only a consequence of another error, such as lost etcd quorum, is omitted.

{errors}

## Warnings

A warning changes no state and no exit code.

{warnings}
"""
_SCOPES = {
    facts.HealthFacts: "Cluster",
    facts.ClusterFacts: "Cluster",
    facts.MemberFacts: "Node",
    facts.NodeFacts: "Node",
    facts.FleetFacts: "Fleet",
}


def render_concern_reference() -> str:
    """Return the page. Raises IndexError if a check has no docstring."""
    columns = ("Code", "Scope", "Notified after", "Purpose of the check")
    return PAGE.format(
        errors=format_table(columns, (_format_row(check) for check in CHECKS if not check.is_warning)),
        warnings=format_table(columns, (_format_row(check) for check in CHECKS if check.is_warning)),
    )


def _format_row(check: StatusCheck) -> tuple[str, str, str, str]:
    size, unit = next(item for item in ((3_600, "h"), (60, "m"), (1, "s")) if check.delay % item[0] == 0)
    delay = f"{check.delay / size:g}{unit}"
    purpose = escape_text((check.find.__doc__ or "").splitlines()[0])
    return f"`{check.code}`", _SCOPES[check.scope], delay, purpose
