"""Records a release, runs its steps, and returns to the previous release if one fails.

The next run finishes a release whose command was interrupted. Until then, a site whose versions overlap stays up,
because an unready pod never replaces a ready one. A service that stops first can be down.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from fairlead_cli.deploy.copies import ProjectCopies
from fairlead_cli.deploy.decisions.changes import Action, Step, list_sites
from fairlead_cli.deploy.decisions.releases import Observation, ProjectRelease, ReleaseState, get_key, is_store
from fairlead_cli.deploy.decisions.rollback import draft_undo
from fairlead_cli.deploy.decisions.steps import plan_steps
from fairlead_cli.deploy.decisions.stores import find_data_images
from fairlead_cli.deploy.decisions.workload_status import has_started
from fairlead_cli.deploy.executor import Executor
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.jobs import clear_earlier_jobs, delete_jobs_that_wait
from fairlead_cli.deploy.marking import Marker
from fairlead_cli.deploy.planning import observe, try_objects
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.site_checks import SiteChecker, SiteResult, read_statuses
from fairlead_cli.deploy.translation.objects import compute_hash, get_name
from fairlead_cli.deploy.waiting import EXITED, JOB_RUNNING, STILL_RUNNING, STUCK_SECONDS, Waiter, WorkloadFailure
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Outcome:
    """The result of a release. The fields after `failure` describe its undo.

    `restored` is the number of the release that runs again, or 0. `undo_failure` is set if that release is not ready
    either. `started_jobs` has the jobs whose effects remain. `kept_stores` keep their new image.
    """

    sites: Sequence[SiteResult] = ()
    failure: WorkloadFailure | None = None
    started_jobs: Sequence[str] = ()
    restored: int = 0
    undo_failure: WorkloadFailure | None = None
    kept_stores: Sequence[str] = ()


def observe_settled(namespace: Namespace, history: History, failed_service: str = "") -> Observation:
    """Observe a project once each store of an unfinished release has started or failed, or after a limited wait.

    A store that started after the observation would get an older image on newer data.
    """
    observed = observe(namespace)
    pods = observed.select("Pod")
    stores = (item for item in observed.select("Deployment") if get_name(item) != failed_service and is_store(item))
    starting = [item for item in stores if not has_started(item, pods, observed.now)]
    if not (history.is_interrupted and starting):
        return observed
    for store in starting:
        with suppress(WorkloadFailure):
            Waiter(namespace, STUCK_SECONDS).wait([store], is_quiet=True)
    return observe(namespace)


class Rollout:
    """Applies one release to a locked namespace."""

    def __init__(
        self,
        namespace: Namespace,
        history: History,
        observed: Observation,
        copies: ProjectCopies,
        timeout: float,
        steps: Sequence[Step],
    ) -> None:
        self._marker = Marker(namespace, history, observed)
        self._copies = copies
        self._namespace = namespace
        self._history = history
        self._steps = steps
        self._waiter = Waiter(namespace, timeout, is_first_release=history.current is None)
        self._new_names = [step.name for step in steps if step.action is Action.CREATE]

    def run(self, release: ProjectRelease) -> Outcome:
        """Apply a release and record its outcome."""
        clear_earlier_jobs(self._namespace, release, self._waiter.timeout)
        release = replace(release, site_statuses=self._read_earlier_statuses())
        if self._history.is_interrupted and release.data_images != find_data_images(
            self._history, observe(self._namespace)
        ):
            raise Refused(
                "A store of the unfinished release has started since the preview. Nothing was changed.",
                "Run the command again.",
                reason=Reason.PLAN_CHANGED,
            )
        self._marker.require_same_data()
        self._history.begin(release)
        executor = self._create_executor(release, self._history.releases[-1])
        try:
            for step in self._steps:
                executor.run(step)
        except WorkloadFailure as failure:
            outcome = self._undo(release, failure)
            return replace(
                outcome,
                sites=executor.sites,
                failure=failure,
                started_jobs=executor.started_jobs,
            )
        self._history.finish(release, ReleaseState.DEPLOYED)
        claims = self._marker.list_claims()
        self._marker.clear_lost_nodes(claims)
        has_changed_data = executor.started_jobs or any(step.action is Action.COPY for step in self._steps)
        if has_changed_data and claims:
            self._copies.copy_after_change(release.number)
        self._clean_up()
        self._marker.require_same_data()
        return Outcome(executor.sites)

    def _read_earlier_statuses(self) -> Mapping[str, int]:
        if self._history.is_interrupted:  # The unfinished release itself can have broken a site.
            return self._history.releases[-1].site_statuses
        existing = [item for item in list_sites(self._steps) if get_name(item) not in self._new_names]
        return read_statuses(self._namespace, existing) if self._history.current else {}

    def _create_executor(self, release: ProjectRelease, marked: ProjectRelease) -> Executor:
        checker = SiteChecker(self._namespace, release.site_statuses, self._new_names)
        return Executor(self._namespace, self._marker, release, marked, self._copies, self._waiter, checker)

    def _undo(self, release: ProjectRelease, failure: WorkloadFailure) -> Outcome:
        """Return to the previous release. A failed first release stays, so that the user can examine it."""
        outcome = Outcome()
        if failure.code == JOB_RUNNING:  # An undo could restart its database. The next run waits for the same Job.
            return outcome
        delete_jobs_that_wait(self._namespace)
        if release.is_restore:  # The previous release does not fit the restored data.
            return outcome
        if previous := self._history.current:
            print_err(f"{failure.service} has failed. Returning to release {previous.number}.")
            outcome = self._restore(release, previous, observe_settled(self._namespace, self._history, failure.service))
        else:
            own = set(map(get_key, release.objects))
            self._run_all(
                release, release, [step for step in self._steps if step.action is Action.DELETE and step.key not in own]
            )
            if failure.code == EXITED:  # It may be a migration, which must not run again and again.
                self._namespace.delete("Deployment", failure.service)
            self._history.finish(release, ReleaseState.FAILED)
        self._clean_up()
        return outcome

    def _restore(self, failed: ProjectRelease, previous: ProjectRelease, observed: Observation) -> Outcome:
        """Apply the previous release. If a store keeps its new image, the result is a new release."""
        undo, kept = draft_undo(self._history, previous, observed)
        observed, rejections = try_objects(self._namespace, list(undo.objects), observed)
        steps = [
            step
            for step in plan_steps(self._history, undo, observed)
            if step.key not in rejections and step.action is not Action.COPY
        ]
        if kept:
            self._history.begin(undo)
            self._history.finish(failed, ReleaseState.FAILED)
        failure = self._run_all(undo, self._history.releases[-1] if kept else previous, steps)
        for (_, name), cause in rejections.items():
            failure = failure or WorkloadFailure(name, "object-rejected", cause, "")
        if kept and not failure:
            self._history.finish(undo, ReleaseState.DEPLOYED)
        elif not kept and not (failure and failure.code == STILL_RUNNING):
            self._history.finish(failed, ReleaseState.FAILED)
        return Outcome(restored=(undo if kept else previous).number, undo_failure=failure, kept_stores=kept)

    def _run_all(
        self, release: ProjectRelease, marked: ProjectRelease, steps: Sequence[Step]
    ) -> WorkloadFailure | None:
        """Run the steps in spite of failures, and return the first. Only a writer that does not stop ends them."""
        executor = self._create_executor(release, marked)
        failures: list[WorkloadFailure] = []
        for step in steps:
            try:
                if not (failures and step.action is Action.CHECK):
                    executor.run(step)
            except WorkloadFailure as failure:
                if step.action is Action.AWAIT_STOP:
                    return replace(failure, code=STILL_RUNNING)
                failures.append(failure)
        return failures[0] if failures else None

    def _clean_up(self) -> None:
        """Delete the oldest records, and the Secrets that no rollback needs."""
        history = self._history
        history.trim()
        needed = {get_key(item) for release in (*history.deployed, *history.active) for item in release.objects}
        # Pods can outlast their release, such as those of a stuck rollout or of a cron job.
        users = str(
            [item["spec"] for kind in ("Pod", "Job", "Deployment") for item in self._namespace.list_objects(kind)]
        )
        for secret in self._namespace.list_objects("Secret"):
            # The record of a Secret can be gone by now, but only a release names a Secret for its content.
            is_own = get_name(secret).endswith(f"-{compute_hash(secret.get('data', {}), history.salt)}")
            if is_own and get_key(secret) not in needed and get_name(secret) not in users:
                self._namespace.delete(*get_key(secret))
