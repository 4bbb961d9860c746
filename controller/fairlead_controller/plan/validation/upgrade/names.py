"""The names of the upgrade checks, and which of them a user can skip."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from fairlead_controller.model.preflight import Finding, Severity

VERSION_STEP = "version-step"
VERSION_SKEW = "version-skew"
REMOVED_OPTIONS = "removed-options"
REMOVED_MANIFESTS = "removed-manifests"
CONTROL_PLANE_HEALTH = "control-plane-health"
AGENT_VERSION = "agent-version"
CURRENT_REVISION = "current-revision"
REMOVED_APIS = "removed-apis"
DISRUPTION_BUDGETS = "disruption-budgets"

SKIPPABLE_CHECKS = (CURRENT_REVISION, REMOVED_APIS, DISRUPTION_BUDGETS)
"""The checks for which the user can know better. An upgrade that fails any other check cannot succeed safely."""
REQUIRED_CHECKS = (VERSION_STEP, VERSION_SKEW, REMOVED_OPTIONS, REMOVED_MANIFESTS, CONTROL_PLANE_HEALTH, AGENT_VERSION)


def build_error(check: str, reason: str, remedy: str, subject: str = "") -> Finding:
    """Return a finding that blocks the upgrade. `subject` is a node name or a path in the spec."""
    return Finding(check, Severity.ERROR, subject, reason, remedy)


def build_warning(check: str, reason: str, remedy: str, subject: str = "") -> Finding:
    """Return a finding that does not block the upgrade."""
    return Finding(check, Severity.WARNING, subject, reason, remedy)


def list_blockers(findings: Iterable[Finding], skipped: Collection[str]) -> list[Finding]:
    """Return the errors that remain after the user's skipped checks. A required check is never skipped."""
    ignored = set(skipped).intersection(SKIPPABLE_CHECKS)
    return [finding for finding in findings if finding.is_error and finding.check not in ignored]
