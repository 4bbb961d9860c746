"""Decides from a release's records whether Helm must run, and with which command. No I/O."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum, auto

from fairlead_agent.helm_releases.records import (
    DEPLOYED,
    FAILED,
    RUNNING,
    SUCCEEDED,
    UNINSTALLED,
    HelmReleaseState,
    HelmRevision,
    Run,
)
from fairlead_wire.kubernetes.helm_releases import HelmRelease, HelmReleaseAction
from fairlead_wire.protocol.assignment import ObservationReason

MAX_HISTORY = 20
"""The number of revisions that Helm keeps, and to which an undo can therefore roll back."""


class Verdict(Enum):
    """What an agent does about a release."""

    SETTLED = auto()
    """Nothing, because the release is up to date. With a reason, it differs and waits for a user's `apply`."""
    FAILED = auto()
    """Nothing, until a user applies the spec again."""
    PENDING = auto()
    """Run Helm, or complete the records of an interrupted run."""


@dataclass(frozen=True)
class Assessment:
    """The verdict on a release, with the message and reason that the agent reports."""

    verdict: Verdict
    message: str = ""
    reason: ObservationReason = ObservationReason.UNSPECIFIED


def assess_release(release: HelmRelease, state: HelmReleaseState) -> Assessment:
    """Compare a release's desired state with its records."""
    run = state.run
    if run is not None and release.change_id in run.earlier_ids:
        return _report_difference("the release has a newer change than this revision of the spec")
    run_of_change = run if run is not None and run.change_id == release.change_id else None

    if is_up_to_date(release, state):
        if run_of_change is None:  # Without its record, a lagging agent could still perform an earlier change.
            return Assessment(Verdict.PENDING)
        return Assessment(Verdict.SETTLED, _describe_result(release, state))

    if after_restore := _assess_after_restore(release, state):
        return after_restore
    reason = ObservationReason.RELEASE_HELD if state.restored_change else ObservationReason.UNSPECIFIED
    if run_of_change is None or not run_of_change.has_ended:
        return Assessment(Verdict.PENDING, reason=reason)
    if run_of_change.phase == FAILED:
        return Assessment(Verdict.FAILED, run_of_change.message, reason)
    return _report_difference(f"the release was changed outside Fairlead ({_describe_latest(state)})")


def _assess_after_restore(release: HelmRelease, state: HelmReleaseState) -> Assessment | None:
    """Return the verdict on a release that an etcd restore has reverted, until a user decides about its hooks."""
    if state.restored_change == release.change_id:
        message = "the release differs from the spec since etcd was restored, and its hooks may have run before"
        return Assessment(Verdict.SETTLED, message, ObservationReason.RELEASE_HELD)
    if state.restored_change and not release.hooks:
        message = "etcd was restored, so its hooks may have run before. Add `--chart-hooks run` or `--chart-hooks skip`"
        return Assessment(Verdict.FAILED, message, ObservationReason.RELEASE_HELD)
    return None


def _describe_result(release: HelmRelease, state: HelmReleaseState) -> str:
    if not release.is_removal:
        return _describe_latest(state)
    return "no longer managed" if state.latest else "uninstalled"


def is_up_to_date(release: HelmRelease, state: HelmReleaseState) -> bool:
    """Return whether a change needs no Helm command."""
    run = state.run
    if run is None:  # A release that Fairlead has never worked on is never uninstalled.
        return release.is_removal
    if run.phase != SUCCEEDED or run.digest != release.digest:
        return False
    return release.is_removal or _is_deployed(state, run.deployed.get(release.digest))


def _is_deployed(state: HelmReleaseState, uid: str | None) -> bool:
    return state.latest is not None and state.latest.uid == uid and state.latest.status == DEPLOYED


def _report_difference(message: str) -> Assessment:
    return Assessment(Verdict.SETTLED, message, ObservationReason.RELEASE_DIFFERS)


def _describe_latest(state: HelmReleaseState) -> str:
    return f"revision {state.latest.number} {state.latest.status}" if state.latest else "not installed"


def is_used_by_another_helm(release: HelmRelease, state: HelmReleaseState, now: float) -> bool:
    """Return whether a user's own Helm may still work on the release. After the timeout, it counts as killed."""
    latest = state.latest
    if latest is None or not latest.is_in_progress or (state.run is not None and state.run.phase == RUNNING):
        return False
    return abs(now - latest.modified_at) < release.timeout_seconds


def choose_action(release: HelmRelease, state: HelmReleaseState) -> tuple[HelmReleaseAction, HelmRevision | None]:
    """Return the Helm command for a release, and the revision that a rollback returns to."""
    latest, run = state.latest, state.managed_run
    if release.is_removal:
        if latest is None or run is None:
            return HelmReleaseAction.NONE, None
        if release.is_undo and run.adopted_uid:  # The user's release existed before the change that is undone.
            return _choose_rollback(state, run.adopted_uid, HelmReleaseAction.NONE)
        return HelmReleaseAction.UNINSTALL, None
    if latest is None or latest.status == UNINSTALLED:
        return HelmReleaseAction.INSTALL, None
    if run is None:
        return HelmReleaseAction.UPGRADE, None
    # An upgrade of a failed installation would never run the remaining install hooks.
    if run.is_installing and all(revision.status != DEPLOYED for revision in state.history):
        return HelmReleaseAction.INSTALL, None
    uid = run.deployed.get(release.digest)
    if release.is_undo or _is_deployed(state, uid):
        return _choose_rollback(state, uid, HelmReleaseAction.UPGRADE)
    return HelmReleaseAction.UPGRADE, None


def _choose_rollback(
    state: HelmReleaseState, uid: str | None, fallback: HelmReleaseAction
) -> tuple[HelmReleaseAction, HelmRevision | None]:
    if _is_deployed(state, uid):
        return HelmReleaseAction.NONE, None
    target = state.find_revision(uid)
    return (HelmReleaseAction.ROLLBACK, target) if target else (fallback, None)


def start_run(release: HelmRelease, state: HelmReleaseState, node: str) -> Run:
    """Return the record of the next attempt to perform a change."""
    previous, (action, _) = state.managed_run, choose_action(release, state)
    is_retry = previous is not None and previous.change_id == release.change_id
    adopted = state.current if previous is None and action is HelmReleaseAction.UPGRADE else None
    return Run(
        release.change_id,
        release.earlier_ids,
        release.digest,
        RUNNING,
        node=node,
        attempts=previous.attempts + 1 if previous and is_retry else 1,
        base=state.latest.number if state.latest else 0,
        is_installing=action is HelmReleaseAction.INSTALL
        or (release.is_removal and bool(previous and previous.is_installing)),
        deployed=previous.deployed if previous else {},
        adopted_uid=_get_adopted_uid(previous, adopted, action),
    )


def skip_run(release: HelmRelease, previous: Run | None) -> Run:
    """Return the record of a change that needs no Helm command."""
    if previous is None:
        return Run(release.change_id, release.earlier_ids, release.digest, SUCCEEDED)
    return replace(previous, change_id=release.change_id, earlier_ids=release.earlier_ids)


def _get_adopted_uid(previous: Run | None, adopted: HelmRevision | None, action: HelmReleaseAction) -> str:
    if adopted is not None:
        return adopted.uid
    return previous.adopted_uid if previous and action is not HelmReleaseAction.INSTALL else ""


def find_outcome(run: Run, latest: HelmRevision | None) -> str:
    """Return how Helm ended a run whose agent did not record that, or `RUNNING` if Helm was interrupted."""
    if latest is None:
        return RUNNING if run.digest else SUCCEEDED
    if latest.number <= run.base:
        return RUNNING
    return {DEPLOYED: SUCCEEDED, FAILED: FAILED}.get(latest.status, RUNNING)


def complete_run(run: Run, history: tuple[HelmRevision, ...]) -> Run:
    """Return the record of a run that has succeeded, without the revisions that Helm has expired."""
    if not history or not run.digest:
        return Run(run.change_id, run.earlier_ids, run.digest, SUCCEEDED)
    uids = {revision.uid for revision in history}
    deployed = {digest: uid for digest, uid in run.deployed.items() if uid in uids} | {run.digest: history[-1].uid}
    return replace(run, phase=SUCCEEDED, message="", is_installing=False, deployed=deployed)
