"""Turns the statuses of Helm releases into concerns, and explains a release that has none."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.explanation import Fact
from fairlead_controller.plan.desired.helm_releases import read_helm_releases
from fairlead_controller.plan.observations import NOT_OBSERVED, ObservedStatus
from fairlead_controller.plan.rollout.custom_cni import awaits_cni
from fairlead_controller.plan.status.facts import HealthFacts
from fairlead_controller.plan.status.helm_releases import awaits_user, compute_helm_release_statuses
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.display.state_phrases import phrase_state
from fairlead_wire.kubernetes.helm_releases import HelmRelease
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.task import TaskState

SUBJECT_PREFIX = "release "
"""Precedes "NAMESPACE/NAME" in the subject of a concern, as it does in the name of an operation's step."""
_HELD_REMEDY = (
    "Run `fairlead apply -f FILE --chart-hooks run` to apply the spec with the chart's hooks, or use "
    "`--chart-hooks skip` if they must not run again."
)
_DIFFERS_REMEDY = (
    "Run `fairlead apply -f FILE` to return the release to the spec. To keep the change, first copy it to the entry "
    "in `spec.charts`."
)
_REMOVAL_REMEDY = (
    "Fix the cause, then run `fairlead apply -f FILE --chart-hooks run`. To omit the chart's delete hooks, use "
    "`--chart-hooks skip`."
)


def check_helm_releases(facts: HealthFacts) -> Iterator[Concern]:
    """Report a Helm release that has failed, waits for a user, or is unfinished outside an operation.

    A pending release without a running Helm could not be checked, and the reason for that has its own concern.
    So does a failed release that the later ones wait for.
    """
    state = facts.state
    releases = read_helm_releases(state.cluster)
    is_wait_explained = facts.is_changing or awaits_cni(state)
    for key, status in compute_helm_release_statuses(state).items():
        is_known = status.state is not TaskState.PENDING or status.reason is ObservationReason.RELEASE_RUNNING
        is_unfinished = is_known and not status.is_settled
        if status.failed or awaits_user(status) or (is_unfinished and not is_wait_explained):
            yield _build_concern(state.cluster, releases[key], status)
        is_wait_explained = is_wait_explained or status.failed


def describe_helm_release(state: ClusterState, key: str) -> tuple[Fact, bool]:
    """Return the state of a release for `fairlead why`, and whether the release matches the spec."""
    status = compute_helm_release_statuses(state).get(key, NOT_OBSERVED)
    is_uninstalled = status.is_settled and read_helm_releases(state.cluster)[key].is_removal
    phrase = "is uninstalled" if is_uninstalled else phrase_state(status.state.word)
    detail = f" ({shorten_excerpt(status.message)})" if status.message and not is_uninstalled else ""
    return Fact(f"Release {key} {phrase}{detail}", status.at / 1000, lasts=True), status.is_settled


def _build_concern(cluster: Cluster, release: HelmRelease, status: ObservedStatus) -> Concern:
    problem, remedy = _diagnose(cluster, release, status)
    needs_retry = status.failed or status.reason is ObservationReason.RELEASE_DIFFERS
    if cluster.rolling is not None and needs_retry:
        remedy = f"Finish the {cluster.rolling.kind} first. {remedy}"
    cause = shorten_excerpt(status.message).rstrip(".")
    return Concern(
        (),
        f"{SUBJECT_PREFIX}{release.key}",
        f"Release {release.key} {problem}.",
        cause and f"{cause[0].upper()}{cause[1:]}.",
        remedy,
        status.at / 1000,
        task_failed=status.failed,
    )


def _diagnose(cluster: Cluster, release: HelmRelease, status: ObservedStatus) -> tuple[str, str]:
    """Return the problem of a release, as a phrase that follows its name, and the next step."""
    if status.reason is ObservationReason.RELEASE_HELD:
        return "has failed" if status.failed else "waits for a decision about its hooks", _HELD_REMEDY
    if awaits_user(status) and release.is_removal:
        return "is missing from the spec", "Add its entry to `spec.charts` again, and apply the spec."
    if awaits_user(status):
        return "differs from the spec", _DIFFERS_REMEDY
    if not status.failed:
        return "is not up to date yet", "Run `fairlead status --watch` to follow the progress."
    if release.is_removal:
        return "could not be uninstalled", _REMOVAL_REMEDY
    remedy = "Fix the cause, then run `fairlead apply -f FILE` again."
    if cluster.revision > 1:
        remedy += f" To return to the previous spec, run `fairlead rollout undo {cluster.name}`."
    return "has failed", remedy
