"""Decides whether the latest finished run of a CronJob failed, or an active run cannot start."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from fairlead_wire.applications.fields import (
    Document,
    Key,
    clean_text,
    find_condition,
    get_creation_time,
    get_key,
    get_time,
)
from fairlead_wire.kubernetes.object_fields import get_field, get_map
from fairlead_wire.protocol.applications import CRON_JOB, AppReport, AppState, Diagnosis

JOB_FAILED = "job-failed"
MIN_JOB_TTL_SECONDS = 60
"""Kubernetes can delete a Job with a shorter TTL before it records the success in the CronJob."""


@dataclass(frozen=True, slots=True)
class Run:
    """A finished Job. `failure` is empty if it succeeded. `name` is empty if the Job has been deleted."""

    name: str
    created_at: float
    failure: str = ""
    failed_at: float = 0.0


@dataclass(frozen=True, slots=True)
class CronJob:
    """A CronJob, with the Unix time of its last success, its latest finished run and its active Jobs."""

    is_suspended: bool
    succeeded_at: float
    run: Run | None
    active_jobs: tuple[str, ...] = ()


def read_cron_job(document: Document) -> CronJob:
    """Return a CronJob. Its status shows a failed run even if the Job has been deleted."""
    status = get_map(document, "status")
    scheduled_at = get_time(status, "lastScheduleTime")
    succeeded_at = get_time(status, "lastSuccessfulTime")
    ttl = get_field(document, "spec", "jobTemplate", "spec", "ttlSecondsAfterFinished")
    records_successes = ttl is None or ttl >= MIN_JOB_TTL_SECONDS
    run = None
    if scheduled_at > succeeded_at and records_successes and not status.get("active"):
        run = Run("", scheduled_at, "its Job did not succeed, and has been deleted", scheduled_at)
    return CronJob(bool(get_field(document, "spec", "suspend")), succeeded_at, run)


def add_job(cron_job: CronJob, job: Document) -> CronJob:
    """Return the CronJob with one of its Jobs: as an active Job, or as the latest run if that Job is the newest."""
    status = job.get("status")
    failed = find_condition(status, "Failed")
    run = Run(get_key(job)[1], get_creation_time(job))
    if failed.get("status") == "True":
        failure = clean_text(failed.get("message") or failed.get("reason")) or "no reason is recorded"
        run = replace(run, failure=failure, failed_at=get_time(failed, "lastTransitionTime"))
    elif find_condition(status, "Complete").get("status") != "True":
        return replace(cron_job, active_jobs=(*cron_job.active_jobs, run.name))
    is_newest = cron_job.run is None or cron_job.run.created_at <= run.created_at
    return replace(cron_job, run=run) if is_newest else cron_job


def assess_cron_job(key: Key, cron_job: CronJob, stuck_jobs: Mapping[Key, Diagnosis]) -> AppReport:
    """Return the state of a CronJob. It is down from a failed run until a success, and while a Job is stuck."""
    namespace, name = key
    report = AppReport(CRON_JOB, f"{namespace}/{name}")
    if cron_job.is_suspended:
        return replace(report, state=AppState.STOPPED)
    for job in cron_job.active_jobs:
        if cause := stuck_jobs.get((namespace, job)):
            fix = f"{cause.fix} If you change the CronJob, also run `kubectl -n {namespace} delete job {job}`."
            diagnosis = replace(cause.add_effect(f"its Job {namespace}/{job} cannot start"), fix=fix)
            return replace(report, state=AppState.DOWN, diagnosis=diagnosis)
    run = cron_job.run
    if run is None or not run.failure or run.created_at < cron_job.succeeded_at:
        return report
    retry = f"`kubectl -n {namespace} create job NAME --from=cronjob/{name}`"
    fact = run.failure
    fix = f"Repeat the run with {retry}, and read its log."
    if run.name:
        fact = f"its Job {namespace}/{run.name} failed: {run.failure}"
        fix = f"Run `kubectl -n {namespace} logs -l job-name={run.name}`. After the fix, repeat the run with {retry}."
    return replace(report, state=AppState.DOWN, diagnosis=Diagnosis(JOB_FAILED, (fact,), fix, run.failed_at))
