"""Decides when the daily check for newer patches is due, which versions it covers, and what it stores."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Set

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.notifications import PatchCheck
from fairlead_controller.plan.desired.spec_images import list_cluster_versions
from fairlead_wire.images.versions import find_newest_patch

INTERVAL_SECONDS = 86_400.0
RETRY_SECONDS = 3_600.0
MAX_FAILURE_LENGTH = 400


def is_check_due(check: PatchCheck, now: float) -> bool:
    """Return whether the interval has passed, or the clock was set back."""
    interval = RETRY_SECONDS if check.failure else INTERVAL_SECONDS
    return not 0 <= now - check.checked_at < interval


def list_fleet_versions(clusters: Iterable[Cluster]) -> dict[str, set[str]]:
    """Return the versions that any cluster uses, by program."""
    used: dict[str, set[str]] = {}
    for cluster in clusters:
        for program, version in list_cluster_versions(cluster).items():
            used.setdefault(program, set()).add(version)
    return used


def record_lookups(
    previous: PatchCheck,
    used: Mapping[str, Set[str]],
    found: Mapping[str, Sequence[str]],
    failures: Mapping[str, str],
    now: float,
) -> PatchCheck:
    """Return the record after a check. A program whose lookup has failed keeps its earlier result."""
    newest = {program: previous.newest[program] for program in failures if program in previous.newest}
    for program, candidates in found.items():
        newest[program] = tuple(sorted({find_newest_patch(version, candidates) for version in used[program]}))
    if not failures:
        return PatchCheck(now, newest)
    return PatchCheck(now, newest, failures[min(failures)][:MAX_FAILURE_LENGTH], previous.failing_since or now)
