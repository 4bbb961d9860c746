"""Applies a release stage by stage, and returns to the previous release if a workload fails.

Every step can be repeated, so the next run finishes a release whose command was interrupted. Until then, Kubernetes
keeps the site up, because an unready pod never replaces a ready one. A Job is named for its release, so a repeated
release finds the Job instead of running it again.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from fairlead_cli.deploy.changes import Action, Change, get_key, needs_replacement
from fairlead_cli.deploy.history import RECORD_LABEL, History, ProjectRelease, ReleaseState
from fairlead_cli.deploy.planning import CLAIM, PRUNED_KINDS, QUOTA_ADVICE, is_managed, read_live_objects
from fairlead_cli.deploy.rollback import adopt_services, list_upgraded_stores
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    PLACEMENT_LABEL,
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
    list_claims,
)
from fairlead_cli.deploy.waiting import (
    EXITED,
    JOB_RUNNING,
    POLL_SECONDS,
    Waiter,
    WorkloadFailure,
    is_complete,
    select_pods,
)
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_cli.render.console import print_err
from fairlead_wire.applications.fields import find_condition
from fairlead_wire.applications.pod_status import MIN_CRASHES, PodPhase, read_trouble
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.object_fields import get_controller, get_field, get_list
from fairlead_wire.reasons import Reason

_JOB_NAME = re.compile(r".+--r[0-9]+")
"""No service's name has two hyphens in a row."""


@dataclass(frozen=True)
class FailedRelease:
    """The outcome of a failed release.

    `restored` is the number of the release that runs again, or 0. `undo_failure` is set if that release is not ready
    either. `started_jobs` has the one-time services whose effects remain. `kept_services` keep their new version.
    """

    failure: WorkloadFailure
    started_jobs: Sequence[str]
    restored: int = 0
    undo_failure: WorkloadFailure | None = None
    kept_services: Sequence[str] = ()


class Rollout:
    """Applies one release to a locked namespace."""

    def __init__(self, namespace: Namespace, history: History, timeout: float) -> None:
        self._namespace = namespace
        self._history = history
        self._previous = history.current
        # In a first release, a service without `depends_on` can exit a few times until its database has started.
        self._waiter = Waiter(namespace, timeout, MIN_CRASHES - 1 if self._previous else MIN_CRASHES)
        self._started_jobs: list[str] = []
        # After an interruption, any service can be in the middle of a change.
        is_interrupted = history.latest is not None and history.latest.state is ReleaseState.UNFINISHED
        self._settled = list(history.current.objects) if history.current and not is_interrupted else []

    def run(self, release: ProjectRelease, changes: Sequence[Change]) -> FailedRelease | None:
        """Apply a release and record its outcome. Return None if it has become ready."""
        self._clear_earlier_jobs(release)
        self._history.save(release)
        try:
            self._apply_stages(release, {change.key for change in changes if change.action is not Action.KEEP})
        except WorkloadFailure as failure:
            return self._undo(release, failure)
        self._prune(release)
        self._history.save(replace(release, state=ReleaseState.DEPLOYED))
        self._clean_up()
        return None

    def _apply_stages(self, release: ProjectRelease, changed: set[tuple[str, str]]) -> None:
        for stage in release.stages:
            documents = [_name_job(item, release) for item in stage if self._is_needed(item)]
            # A service that this release does not change must not fail it, but an interrupted change must finish.
            awaited = [
                item
                for item in documents
                if item["kind"] == "Job"
                or (item["kind"] == "Deployment" and (get_key(item) in changed or item not in self._settled))
            ]
            if awaited:
                print_err(f"Starting {', '.join(get_label(item, SERVICE_LABEL) for item in awaited)}.")
            self._apply_objects(item for item in documents if item["kind"] == "Job" or get_key(item) in changed)
            self._waiter.wait(awaited)

    def _is_needed(self, document: Document) -> bool:
        if not get_label(document, PLACEMENT_LABEL):
            return True
        claims = (self._namespace.get(CLAIM, name) for name in list_claims(get_pod_template(document)))
        return not all(get_field(claim, "spec", "volumeName") for claim in claims)

    def _apply_objects(self, documents: Iterable[Document]) -> None:
        for document in documents:
            kind, name = get_key(document)
            service = get_label(document, SERVICE_LABEL)
            live = self._namespace.get(kind, name) if kind in ("Service", "Job") else None
            try:
                if live and needs_replacement(document, live):
                    self._namespace.delete(kind, name)
                if not (live and kind == "Job"):
                    self._namespace.apply(document)
            except ApiError as error:
                fix = f"{QUOTA_ADVICE}." if "exceeded quota" in error.cause else "Correct that, and deploy again."
                raise WorkloadFailure(service or name, "object-rejected", error.cause, fix) from None
            if is_one_time_service(document):
                self._started_jobs.append(service)

    def _undo(self, release: ProjectRelease, failure: WorkloadFailure) -> FailedRelease:
        """Return to the previous release. A failed first release stays, so that the user can examine it."""
        outcome = FailedRelease(failure, self._started_jobs)
        if failure.code == JOB_RUNNING:  # An undo could restart its database. The next run waits for the same Job.
            return outcome
        self._delete_jobs_that_wait()
        if previous := self._previous:
            print_err(f"{failure.service} has failed. Returning to release {previous.number}.")
            kept = list_upgraded_stores(previous, release, self._list_started_services())
            if kept:
                previous = adopt_services(previous, release, kept)
                self._history.save(previous)
            undo_failure = self._restore(previous)
            outcome = replace(outcome, restored=previous.number, undo_failure=undo_failure, kept_services=kept)
        elif failure.code == EXITED:  # It may be a migration, which must not run again and again.
            self._namespace.delete("Deployment", failure.service)
        self._history.save(replace(release, state=ReleaseState.FAILED))
        self._clean_up()
        return outcome

    def _list_started_services(self) -> Iterator[Document]:
        """Yield the Deployments that are ready, and those that still start, as a large database may."""
        pods = self._namespace.list_objects("Pod")
        for deployment in self._namespace.list_objects("Deployment"):
            troubles = (read_trouble(pod, time.time()) for pod in select_pods(deployment, pods))
            is_starting = any(not item or (item.phase is PodPhase.NOT_READY and item.probe) for item in troubles)
            if is_complete(deployment) or (is_starting and not _has_restarted(deployment, pods)):
                yield deployment

    def _restore(self, previous: ProjectRelease) -> WorkloadFailure | None:
        """Apply all objects at once, so that one service that stays unready blocks no other."""
        live = read_live_objects(self._namespace)
        documents = [item for item in previous.objects if item["kind"] in PRUNED_KINDS]
        try:
            self._apply_objects(item for item in documents if is_managed(live.get(get_key(item), item)))
            self._prune(previous)
            self._waiter.wait([item for item in documents if item["kind"] == "Deployment"], is_quiet=True)
        except WorkloadFailure as failure:
            return failure
        return None

    def _prune(self, release: ProjectRelease) -> None:
        kept = set(map(get_key, release.objects))
        for kind in PRUNED_KINDS:
            for item in self._namespace.list_objects(kind):
                if get_key(item) not in kept:
                    self._namespace.delete(*get_key(item))

    def _clean_up(self) -> None:
        """Delete the oldest records, and the Secrets that no rollback needs."""
        history = self._history
        history.trim()
        needed = {get_key(item) for release in (*history.deployed, *history.releases[-1:]) for item in release.objects}
        # Pods can outlast their release, such as those of a stuck rollout or of a cron job.
        users = str(
            [item["spec"] for kind in ("Pod", "Job", "Deployment") for item in self._namespace.list_objects(kind)]
        )
        for secret in self._namespace.list_objects("Secret"):
            if get_key(secret) not in needed and not get_label(secret, RECORD_LABEL) and get_name(secret) not in users:
                self._namespace.delete(*get_key(secret))

    def _clear_earlier_jobs(self, release: ProjectRelease) -> None:
        """Wait for the migration of an interrupted release, so that two never run together, and delete the old Jobs."""
        own = {get_name(_name_job(item, release)) for item in release.objects}
        deadline = time.monotonic() + self._waiter.timeout
        is_announced = False
        while True:
            phases = {name: found for name, found in self._read_job_phases().items() if name not in own}
            for name in (name for name, found in phases.items() if "Running" not in found):
                self._namespace.delete("Job", name)
            # The pod of a deleted Job can have started meanwhile.
            running = [name for name, found in phases.items() if found - {"Succeeded", "Failed"}]
            if not running:
                return
            if time.monotonic() >= deadline:
                raise Refused(
                    f"Job {running[0]} of an earlier release is still running. Nothing was changed.",
                    f"Wait for it, or stop it with `kubectl -n {self._namespace.name} delete job {running[0]}`. If its "
                    "server is lost, also delete its pod with `--force`.",
                    reason=Reason.PROJECT_LOCKED,
                )
            if not is_announced:
                print_err(f"Waiting for Job {running[0]} of an earlier release to finish.")
                is_announced = True
            time.sleep(POLL_SECONDS)

    def _delete_jobs_that_wait(self) -> None:
        """Delete the Jobs that wait for a pod, so that no migration runs after its release was undone."""
        statuses = {get_name(job): job.get("status", {}) for job in self._namespace.list_objects("Job")}
        for name, phases in self._read_job_phases().items():
            has_ended = any(find_condition(statuses.get(name, {}), end) for end in ("Complete", "Failed"))
            if "Running" not in phases and not has_ended:
                self._namespace.delete("Job", name)

    def _read_job_phases(self) -> dict[str, set[str]]:
        """Return the phases of the pods of each release's Job, also of a deleted one. CronJobs manage their own."""
        phases: dict[str, set[str]] = {get_name(job): set() for job in self._namespace.list_objects("Job")}
        for pod in self._namespace.list_objects("Pod"):
            phases.setdefault(get_controller(pod).get("name", ""), set()).add(get_field(pod, "status", "phase"))
        return {name: found for name, found in phases.items() if _JOB_NAME.fullmatch(name)}


def _has_restarted(deployment: Document, pods: Sequence[Document]) -> bool:
    statuses = (item for pod in select_pods(deployment, pods) for item in get_list(pod, "status", "containerStatuses"))
    return any(status.get("restartCount") for status in statuses)


def _name_job(document: Document, release: ProjectRelease) -> Document:
    if document["kind"] != "Job":
        return document
    name = f"{get_label(document, SERVICE_LABEL)}--r{release.number}"
    return {**document, "metadata": {**document["metadata"], "name": name}}
