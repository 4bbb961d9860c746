"""Keeps a migration from running twice, beside another, or after its release was undone.

A Job is named for its release, so a repeated release finds the Job instead of running it again.
"""

from __future__ import annotations

import time

from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_cli.deploy.translation.writers import JOB_NAME
from fairlead_cli.deploy.waiting import POLL_SECONDS
from fairlead_cli.render.console import print_err
from fairlead_wire.applications.fields import find_condition
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.object_fields import get_controller, get_field
from fairlead_wire.reasons import Reason


def name_job(document: Document, release: ProjectRelease) -> Document:
    """Return an object with the name that it has in the cluster."""
    if document["kind"] != "Job":
        return document
    name = f"{get_label(document, SERVICE_LABEL)}--r{release.number}"
    return {**document, "metadata": {**document["metadata"], "name": name}}


def clear_earlier_jobs(namespace: Namespace, release: ProjectRelease | None, timeout: float) -> None:
    """Wait for the migration of an interrupted release, so that two never run together, and delete the old Jobs."""
    own = {get_name(name_job(item, release)) for item in release.objects} if release else set()
    deadline = time.monotonic() + timeout
    is_announced = False
    while True:
        phases = {name: found for name, found in _read_job_phases(namespace).items() if name not in own}
        for name in (name for name, found in phases.items() if "Running" not in found):
            namespace.delete("Job", name)
        # The pod of a deleted Job can have started meanwhile.
        running = [name for name, found in phases.items() if found - {"Succeeded", "Failed"}]
        if not running:
            return
        if time.monotonic() >= deadline:
            raise Refused(
                f"Job {running[0]} of an earlier release is still running. Nothing was changed.",
                f"Wait for it, or stop it with `kubectl -n {namespace.name} delete job {running[0]}`. If its "
                "server is lost, also delete its pod with `--force`.",
                reason=Reason.PROJECT_LOCKED,
            )
        if not is_announced:
            print_err(f"Waiting for Job {running[0]} of an earlier release to finish.")
            is_announced = True
        time.sleep(POLL_SECONDS)


def delete_jobs_that_wait(namespace: Namespace) -> None:
    """Delete the Jobs that wait for a pod, so that no migration runs after its release was undone."""
    statuses = {get_name(job): job.get("status", {}) for job in namespace.list_objects("Job")}
    for name, phases in _read_job_phases(namespace).items():
        has_ended = any(find_condition(statuses.get(name, {}), end) for end in ("Complete", "Failed"))
        if "Running" not in phases and not has_ended:
            namespace.delete("Job", name)


def _read_job_phases(namespace: Namespace) -> dict[str, set[str]]:
    """Return the phases of the pods of each release's Job, also of a deleted one. CronJobs manage their own."""
    phases: dict[str, set[str]] = {get_name(job): set() for job in namespace.list_objects("Job")}
    for pod in namespace.list_objects("Pod"):
        phases.setdefault(get_controller(pod).get("name", ""), set()).add(get_field(pod, "status", "phase"))
    return {name: found for name, found in phases.items() if JOB_NAME.fullmatch(name)}
