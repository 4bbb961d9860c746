"""Suspends scheduled jobs during a copy into their volume. A job that a user has suspended stays suspended."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_cli.deploy.decisions.releases import get_key
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field

SUSPENDED_ANNOTATION = "fairlead.dev/suspended-by-copy"


def suspend_cron_jobs(namespace: Namespace, cron_jobs: Iterable[Document]) -> None:
    """Suspend and mark the CronJobs that are not suspended yet."""
    patch = {"metadata": {"annotations": {SUSPENDED_ANNOTATION: "true"}}, "spec": {"suspend": True}}
    for cron_job in cron_jobs:
        if not get_field(cron_job, "spec", "suspend"):
            namespace.patch(*get_key(cron_job), patch)


def resume_cron_jobs(namespace: Namespace, cron_jobs: Iterable[Document]) -> None:
    """Resume the CronJobs that a copy has suspended, including a copy that was killed."""
    patch = {"metadata": {"annotations": {SUSPENDED_ANNOTATION: None}}, "spec": {"suspend": False}}
    for cron_job in cron_jobs:
        if SUSPENDED_ANNOTATION in get_annotations(cron_job):
            namespace.patch(*get_key(cron_job), patch)
