"""Runs single steps. Each can be repeated, and none decides what comes next."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from fairlead_cli.deploy.copies import ProjectCopies, get_volume_name
from fairlead_cli.deploy.decisions.changes import Action, Step
from fairlead_cli.deploy.decisions.marks import (
    identify_release,
    is_from_lost_node,
    is_restored,
    map_store_images,
    read_mark,
)
from fairlead_cli.deploy.decisions.releases import CLAIM, ProjectRelease, get_key
from fairlead_cli.deploy.decisions.workload_status import get_version, select_pods
from fairlead_cli.deploy.jobs import name_job
from fairlead_cli.deploy.marking import Marker
from fairlead_cli.deploy.planning import QUOTA_ADVICE
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.site_checks import SETTLE_SECONDS, SiteChecker, SiteResult
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
    list_claims,
)
from fairlead_cli.deploy.translation.writers import add_labels
from fairlead_cli.deploy.waiting import SITE_FAILED, SITE_FIX, Waiter, WorkloadFailure
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_controller, get_field
from fairlead_wire.protocol.projects import CopyPurpose, DataMark

COPY_FAILED = "copy-failed"


class Executor:
    """Runs the steps of one release. `started_jobs` and `sites` collect their results.

    `marked` is the record that the volumes' marks name. In an undo, that is the release which returns.
    """

    def __init__(
        self,
        namespace: Namespace,
        marker: Marker,
        release: ProjectRelease,
        marked: ProjectRelease,
        copies: ProjectCopies,
        waiter: Waiter,
        checker: SiteChecker,
    ) -> None:
        self._marker = marker
        self._marked = marked
        self._copies = copies
        self._namespace = namespace
        self._release = release
        self._waiter = waiter
        self._checker = checker
        self.started_jobs: list[str] = []
        self.sites: list[SiteResult] = []

    def run(self, step: Step) -> None:
        """Run a step. Raises `WorkloadFailure`."""
        handlers: Mapping[Action, Callable[[Step], None]] = {
            **dict.fromkeys((Action.CREATE, Action.UPDATE, Action.DIVERT), self._apply),
            **dict.fromkeys((Action.KEEP, Action.RETAIN), lambda _: None),
            Action.REPLACE: self._replace,
            Action.REFRESH: self._refresh,
            Action.DELETE: self._delete,
            Action.RUN: self._run_job,
            Action.PULL: self._pull,
            Action.HOLD: self._hold,
            Action.AWAIT_STOP: lambda _: self._waiter.wait_for_stop(step.documents[0], step.documents[1:]),
            Action.AWAIT_READY: self._await_ready,
            Action.CHECK: self._check_sites,
            Action.COPY: self._copy_volumes,
            Action.MARK: self._mark_volumes,
        }
        try:
            handlers[step.action](step)
        except ApiError as error:
            fix = f"{QUOTA_ADVICE}." if "exceeded quota" in error.cause else "Correct that, and deploy again."
            raise WorkloadFailure(step.service or step.name, "object-rejected", error.cause, fix) from None

    def _apply(self, step: Step) -> None:
        self._namespace.apply(step.documents[0])

    def _delete(self, step: Step) -> None:
        if step.kind == "Deployment":
            print_err(f"Stopping {step.name}.")
        self._namespace.delete(*step.key)

    def _replace(self, step: Step) -> None:
        self._delete(step)
        self._apply(step)

    def _hold(self, step: Step) -> None:
        self._apply(step)
        time.sleep(SETTLE_SECONDS)

    def _mark_volumes(self, step: Step) -> None:
        stores = map_store_images(self._release, self._release.data_images)
        self._marker.mark(self._marked, self._marker.list_claims(), stores, step.documents)

    def _copy_volumes(self, step: Step) -> None:
        """Wait until a copy has captured the data. If the release was interrupted after that, its first copy stays."""
        claims = self._marker.list_claims()
        marked = [(read_mark(claim) or DataMark()).release for claim in claims]
        if identify_release(self._marked) in marked and not self._has_skipped_copy(claims):
            return
        if current := self._marker.history.current:  # A restore of the copy must find the release that runs now.
            unknown = [
                claim for claim, release in zip(claims, marked, strict=True) if is_restored(claim) or not release
            ]
            self._marker.mark(current, unknown, self._release.data_images)
        print_err(f"Copying the volumes {step.details}.")
        try:
            operations = self._copies.start(CopyPurpose.BEFORE_RELEASE, self._release.number)
            self._copies.wait(operations, capture_seconds=self._waiter.timeout)
        except FairleadError as error:
            fix = f"{error.next_step} To release without a copy, run `fairlead deploy --no-copy`.".lstrip()
            raise WorkloadFailure(
                step.service, COPY_FAILED, f"the copy of the volumes failed. {error.message}", fix
            ) from None
        self._warn_about_others({get_volume_name(item.claim) for item in operations})

    def _has_skipped_copy(self, claims: Sequence[Document]) -> bool:
        """Return whether `restore --lost` has started this release without a copy, as it does on unused data."""
        return any(map(is_from_lost_node, claims)) and not self._copies.list_copied_releases([self._marked])

    def _warn_about_others(self, copied: set[str]) -> None:
        used = {name for item in self._release.objects for name in list_claims(get_pod_template(item))}
        filled = (item for item in self._namespace.list_objects(CLAIM, "") if get_field(item, "spec", "volumeName"))
        if others := used.intersection(map(get_name, filled)) - copied:
            print_err(f"Warning: These volumes get no copies: {', '.join(sorted(others))}.")

    def _run_job(self, step: Step) -> None:
        job = name_job(step.documents[0], self._release)
        if self._namespace.get(*get_key(job)) is None:
            self._namespace.apply(job)
        if is_one_time_service(job):
            self.started_jobs.append(step.service)

    def _refresh(self, step: Step) -> None:
        """Change the ReplicaSet's template too, while the Deployment is paused. It then finds nothing to replace."""
        [desired] = step.documents
        paused = self._namespace.apply({**desired, "spec": {**desired["spec"], "paused": True}})
        self._waiter.wait_until_observed(paused)
        template = get_pod_template(paused)
        for pod in select_pods(paused, self._namespace.list_objects("Pod")):
            own = (key for key in pod["metadata"]["labels"] if key.startswith("fairlead.dev/"))
            labels = dict.fromkeys(own) | template["metadata"]["labels"]
            self._namespace.patch("Pod", get_name(pod), {"metadata": {"labels": labels}})
        for replica_set in self._namespace.list_objects("ReplicaSet"):
            if get_controller(replica_set).get("name") == step.name and get_version(replica_set) == get_version(paused):
                hashed = add_labels(template, {"pod-template-hash": get_label(replica_set, "pod-template-hash")})
                self._namespace.replace_template(replica_set, hashed)
                self._waiter.wait_until_observed(replica_set)
        self._apply(step)

    def _pull(self, step: Step) -> None:
        [pod] = step.documents
        print_err(f"Pulling the image of {step.service} to its server.")
        try:
            self._namespace.apply(pod)
        except ApiError as error:
            if "exceeded quota" not in error.cause:  # The new pod fits once the old one has stopped.
                raise
        try:
            self._waiter.wait_for_image(step.service, pod)
        finally:
            with suppress(FairleadError):
                self._namespace.delete(*get_key(pod))

    def _await_ready(self, step: Step) -> None:
        print_err(f"Starting {', '.join(get_label(item, SERVICE_LABEL) for item in step.documents)}.")
        self._waiter.wait([name_job(item, self._release) for item in step.documents])

    def _check_sites(self, step: Step) -> None:
        self._waiter.wait_for_old_backends({get_label(item, SERVICE_LABEL) for item in step.documents})
        time.sleep(SETTLE_SECONDS)
        self.sites = self._checker.check(step.documents)
        for site in self.sites:
            if site.failure and not self._checker.was_failing(site):
                logs = self._waiter.read_service_logs(site.service)
                raise WorkloadFailure(site.service, SITE_FAILED, f"{site.url} {site.failure}", SITE_FIX, logs)
