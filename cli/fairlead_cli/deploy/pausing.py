"""Stops services and scheduled jobs while their data is replaced. A job that a user has suspended stays suspended."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead_cli.deploy.decisions.releases import get_key, index_objects
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.render.console import print_err
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field

SUSPENDED_ANNOTATION = "fairlead.dev/suspended-by-copy"


def stop_services(namespace: Namespace, workloads: Iterable[Document]) -> None:
    """Stop these Deployments, and suspend and mark those of these CronJobs that are not suspended yet."""
    patch = {"metadata": {"annotations": {SUSPENDED_ANNOTATION: "true"}}, "spec": {"suspend": True}}
    for item in sorted(workloads, key=get_key):
        if item["kind"] == "Deployment":
            print_err(f"Stopping {get_name(item)}.")
            namespace.scale(get_name(item), 0)
        elif not get_field(item, "spec", "suspend"):
            namespace.patch(*get_key(item), patch)


def resume_services(namespace: Namespace, workloads: Sequence[Document]) -> None:
    """Start the workloads again. A killed command leaves 0 replicas, so the current release has the number."""
    current = History(namespace).current
    released = index_objects(current.objects if current else ())
    for item in (item for item in workloads if item["kind"] == "Deployment"):
        namespace.scale(
            get_name(item), item["spec"]["replicas"] or released.get(get_key(item), item)["spec"]["replicas"]
        )
    keys = set(map(get_key, workloads))
    resume_cron_jobs(namespace, (item for item in namespace.list_objects("CronJob") if get_key(item) in keys))


def resume_cron_jobs(namespace: Namespace, cron_jobs: Iterable[Document]) -> None:
    """Resume the CronJobs that a copy or a restore has suspended, even if that command was killed."""
    patch = {"metadata": {"annotations": {SUSPENDED_ANNOTATION: None}}, "spec": {"suspend": False}}
    for cron_job in cron_jobs:
        if SUSPENDED_ANNOTATION in get_annotations(cron_job):
            namespace.patch(*get_key(cron_job), patch)
