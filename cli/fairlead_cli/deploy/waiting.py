"""Waits until the workloads of a release are ready, and finds the cause if one fails."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from http.client import HTTPException

from fairlead_cli.deploy.decisions.releases import get_key
from fairlead_cli.deploy.decisions.workload_status import can_run, is_complete, is_observed, select_pods
from fairlead_cli.deploy.planning import QUOTA_ADVICE
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_cli.deploy.translation.writers import identify_writer, list_written_claims
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_cli.render.console import print_err
from fairlead_wire.applications.fields import find_condition
from fairlead_wire.applications.objects import ClusterObjects, read_pod
from fairlead_wire.applications.pod_diagnosis import PROBE_FAILED, STARTING, diagnose_pod
from fairlead_wire.applications.pod_status import MIN_CRASHES, PodPhase, read_trouble
from fairlead_wire.applications.reading import read_objects
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map, is_pod_ready

POLL_SECONDS = 0.4
PROGRESS_SECONDS = 15.0
STUCK_SECONDS = 45.0
"""An error such as a failed pull or a full quota can resolve automatically within this time."""
LOG_LINES = 20
EXITED = "exited"
JOB_RUNNING = "job-running"
SITE_FAILED = "site-failed"
STILL_RUNNING = "still-running"
SITE_FIX = "Correct the error, and deploy again. To check another page, set `x-fairlead.check_path`."
_STUCK_PHASES = (PodPhase.PULL_FAILED, PodPhase.CONFIG_FAILED)
CRASH_FIX = "Correct the error, and deploy again."
_FIXES = {
    "crash-loop": CRASH_FIX,
    EXITED: 'A service must keep running. If it should run once, set `restart: "no"`.',
    "out-of-memory": "Raise the service's `mem_limit`.",
    "start-failed": "Correct the service's `command` or its mounts.",
    PROBE_FAILED: "The service must pass its `healthcheck`, or else listen on its port at 0.0.0.0. A site must also "
    "respond to GET / with a status below 500. Raise `--timeout` for a slow start.",
    STARTING: "Raise `--timeout`.",
}


@dataclass(frozen=True)
class WorkloadFailure(Exception):
    """A workload did not become ready. `code` is a cause as in `fairlead why`, and `cause` is a clause."""

    service: str
    code: str
    cause: str
    fix: str
    log_lines: Sequence[str] = ()


def list_unready_pods(pods: Sequence[Document], now: float) -> list[Document]:
    """Return the unready pods, with crashing pods before those that have just restarted and show no error yet."""
    phases = [PodPhase.CRASHING, *(phase for phase in PodPhase if phase is not PodPhase.FAILED), PodPhase.FAILED]
    troubled = [(pod, trouble) for pod in pods if (trouble := read_trouble(pod, now))]
    return [pod for pod, _ in sorted(troubled, key=lambda pair: phases.index(pair[1].phase))]


@dataclass
class Waiter:
    """Waits for workloads, for up to `timeout` seconds in each call.

    In a first release, a service without `depends_on` can exit or return errors until its database has started.
    """

    namespace: Namespace
    timeout: float
    is_first_release: bool = False
    _stuck_since: dict[str, float] = field(default_factory=dict)

    def wait(self, workloads: Sequence[Document], *, is_quiet: bool = False) -> None:
        """Return when these Deployments and Jobs are complete. Raises `WorkloadFailure`."""
        pending = {get_key(item): get_label(item, SERVICE_LABEL) for item in workloads}
        started_at = shown_at = time.monotonic()
        self._stuck_since.clear()
        while pending:
            kinds = {kind for kind, _ in pending}
            live = {get_key(item): item for kind in kinds for item in self.namespace.list_objects(kind)}
            pods = self.namespace.list_objects("Pod")
            elapsed = time.monotonic() - started_at
            for key, service in list(pending.items()):
                if key not in live:
                    raise WorkloadFailure(service, "pod-failed", f"its {key[0]} was deleted", "Deploy again.")
                if not is_complete(live[key]):
                    self._check_progress(live[key], select_pods(live[key], pods), elapsed)
                elif pending.pop(key) and not is_quiet:
                    print_err(f"  {service} {'has finished' if key[0] == 'Job' else 'is ready'} ({elapsed:.0f} s).")
            if pending and time.monotonic() - shown_at >= PROGRESS_SECONDS:
                print_err(f"  Waiting for {', '.join(pending.values())} ({elapsed:.0f} of {self.timeout:.0f} s).")
                shown_at = time.monotonic()
            time.sleep(POLL_SECONDS if pending else 0)

    def _check_progress(self, workload: Document, pods: Sequence[Document], elapsed: float) -> None:
        """Raise `WorkloadFailure` if an incomplete workload has failed, is stuck or is overdue."""
        troubles = list(filter(None, (read_trouble(pod, time.time()) for pod in pods)))
        is_stuck = bool(_find_rejection(workload)) or any(trouble.phase in _STUCK_PHASES for trouble in troubles)
        if not is_stuck:
            self._stuck_since.pop(get_name(workload), None)
        stuck_seconds = elapsed - self._stuck_since.setdefault(get_name(workload), elapsed)
        has_failed = find_condition(workload.get("status", {}), "Failed").get("status") == "True"
        max_restarts = MIN_CRASHES if self.is_first_release else MIN_CRASHES - 1
        is_looping = any(item.phase is PodPhase.CRASHING and item.restarts >= max_restarts for item in troubles)
        if has_failed or is_looping or stuck_seconds >= STUCK_SECONDS or elapsed >= self.timeout:
            raise self._diagnose(workload, pods)
        unready = list_unready_pods(pods, time.time())
        if unready and not self.is_first_release:
            self._check_site_probe(unready[0])

    def _check_site_probe(self, pod: Document) -> None:
        """Raise `WorkloadFailure` if a site keeps returning status 500. A site that is still starting returns 503."""
        is_site = any(container.get("ports") for container in pod["spec"]["containers"])
        if not is_site or get_field(pod, "status", "phase") != "Running":
            return
        path = self.namespace.format_path("Event", fieldSelector=f"involvedObject.uid={pod['metadata']['uid']}")
        if any(
            "statuscode: 500" in item.get("message", "") for item in get_list(self.namespace.api.get(path), "items")
        ):
            service = get_label(pod, SERVICE_LABEL)
            cause = "its new version returns status 500"
            raise WorkloadFailure(service, SITE_FAILED, cause, SITE_FIX, self._read_logs(pod, service))

    def wait_for_stop(self, successor: Document, rivals: Sequence[Document]) -> None:
        """Return when the services of `rivals` cannot write to the volumes of `successor`. Raises `WorkloadFailure`."""
        writers = set(map(identify_writer, rivals))
        claims = list_written_claims(successor)

        def list_writers() -> list[Document]:
            found = (item for kind in ("ReplicaSet", "Pod") for item in self.namespace.list_objects(kind))
            own = (item for item in found if identify_writer(item) in writers)
            return [item for item in own if claims & list_written_claims(item) and can_run(item)]

        if remaining := self._poll(list_writers, f"{', '.join(sorted(name for _, name in writers))} to stop"):
            cause = f"{' '.join(get_key(remaining[-1]))} still uses its volume after {self.timeout:.0f} s"
            fix = "If a server is lost, run `fairlead status`. Otherwise, delete that workload, and deploy again."
            raise WorkloadFailure(get_label(successor, SERVICE_LABEL), STILL_RUNNING, cause, fix)

    def wait_for_no_pods(self) -> None:
        """Return when all pods of the project have ended. Raises `WorkloadFailure`."""
        if remaining := self._poll(
            lambda: list(filter(can_run, self.namespace.list_objects("Pod"))), "the services to stop"
        ):
            cause = f"Pod {get_name(remaining[0])} is still running after {self.timeout:.0f} s"
            raise WorkloadFailure(
                get_label(remaining[0], SERVICE_LABEL), STILL_RUNNING, cause, "Run `fairlead status`."
            )

    def wait_for_image(self, service: str, pod: Document) -> None:
        """Return when the container of a pod that only pulls an image has been created. Raises `WorkloadFailure`."""
        stuck_at = time.monotonic() + STUCK_SECONDS

        def is_done(live: Document) -> bool:
            trouble = read_trouble(live, time.time())
            if trouble and trouble.phase in (*_STUCK_PHASES, PodPhase.UNSCHEDULED) and time.monotonic() >= stuck_at:
                raise replace(self._diagnose_pods(pod, [live]), service=service)
            return not can_run(live)

        if remaining := self._poll(partial(self._list_unless, is_done, pod), f"the image of {service}"):
            raise replace(self._diagnose_pods(pod, remaining), service=service)

    def wait_until_observed(self, workload: Document) -> None:
        """Return when Kubernetes' controllers have seen a workload's latest spec. Raises `WorkloadFailure`."""
        service = get_label(workload, SERVICE_LABEL)
        if self._poll(partial(self._list_unless, is_observed, workload), "Kubernetes"):
            raise WorkloadFailure(service, STARTING, "Kubernetes has not processed its change", "Run `fairlead why`.")

    def _list_unless(self, is_done: Callable[[Document], bool], document: Document) -> list[Document]:
        live = self.namespace.get(*get_key(document))
        return [live] if live and not is_done(live) else []

    def wait_for_old_backends(self, published: Collection[str]) -> None:
        """Wait until no stopping pod can respond to a request. A proxy in the project keeps its connections open."""

        def list_backends() -> list[Document]:
            stopping = (pod for pod in self.namespace.list_objects("Pod") if "deletionTimestamp" in pod["metadata"])
            listening = (
                pod for pod in stopping if is_pod_ready(pod) and "startupProbe" in pod["spec"]["containers"][0]
            )
            return [pod for pod in listening if get_label(pod, SERVICE_LABEL) not in published]

        self._poll(list_backends, "the old containers to stop")

    def _poll(self, list_pending: Callable[[], list[Document]], subject: str) -> list[Document]:
        """Wait until nothing is pending, and return what remains after the timeout."""
        started_at = shown_at = time.monotonic()
        while (pending := list_pending()) and (elapsed := time.monotonic() - started_at) < self.timeout:
            if time.monotonic() - shown_at >= PROGRESS_SECONDS:
                print_err(f"  Waiting for {subject} ({elapsed:.0f} of {self.timeout:.0f} s).")
                shown_at = time.monotonic()
            time.sleep(POLL_SECONDS)
        return pending

    def read_service_logs(self, service: str) -> list[str]:
        """Return the last lines of a service's newest pod."""
        pods = [pod for pod in self.namespace.list_objects("Pod") if get_label(pod, SERVICE_LABEL) == service]
        newest = max(pods, key=lambda pod: str(pod["metadata"]["creationTimestamp"]), default=None)
        return self._read_logs(newest, service) if newest else []

    def _diagnose(self, workload: Document, pods: Sequence[Document]) -> WorkloadFailure:
        service = get_label(workload, SERVICE_LABEL)
        if rejection := _find_rejection(workload):
            fix = f"{QUOTA_ADVICE}. An update also needs quota for the new pods." if "quota" in rejection else CRASH_FIX
            return WorkloadFailure(service, "pod-rejected", rejection, fix)
        if workload["kind"] == "Job" and (failure := self._diagnose_job(service, pods)):
            return failure
        return self._diagnose_pods(workload, list_unready_pods(pods, time.time()))

    def _diagnose_pods(self, workload: Document, unready: Sequence[Document]) -> WorkloadFailure:
        service = get_label(workload, SERVICE_LABEL)
        objects = self._read_evidence()
        pod = read_pod(unready[0], time.time()) if unready else None
        if pod is None or pod.trouble is None:
            event = objects.events.get((workload["kind"], self.namespace.name, get_name(workload)), "")
            cause = event or f"it was not ready within {self.timeout:.0f} s"
            return WorkloadFailure(service, STARTING, cause, "Run `fairlead why`, or raise `--timeout`.")
        if pod.trouble.phase is PodPhase.CRASHING:  # No probe stops a container, so a failed probe is not the cause.
            objects.events = {key: text for key, text in objects.events.items() if not text.startswith("Unhealthy")}
        diagnosis = diagnose_pod(pod, pod.trouble, objects)
        code = EXITED if diagnosis.code == "crash-loop" and not pod.trouble.exit_code else diagnosis.code
        fix = _FIXES.get(code, diagnosis.fix)
        logs = self._read_logs(unready[0], pod.trouble.container or service)
        return WorkloadFailure(service, code, ": ".join(diagnosis.facts), fix, logs)

    def _diagnose_job(self, service: str, pods: Sequence[Document]) -> WorkloadFailure | None:
        """Return the failure of a Job whose container has started."""
        for pod in sorted(pods, key=lambda item: item["metadata"]["creationTimestamp"], reverse=True):
            for status in get_list(pod, "status", "containerStatuses"):
                if ended := get_map(status, "state", "terminated"):
                    is_killed = ended.get("reason") == "OOMKilled"
                    cause = "it ran out of memory" if is_killed else f"it exited with code {ended.get('exitCode')}"
                    fix = _FIXES["out-of-memory"] if is_killed else CRASH_FIX
                    lines = self._read_logs(pod, status["name"]) or ended.get("message", "").splitlines()
                    return WorkloadFailure(service, "job-failed", cause, fix, lines)
                if "running" in get_map(status, "state"):
                    cause = f"it is still running after {self.timeout:.0f} s, and was not stopped"
                    fix = 'Deploy again with a higher `--timeout`. If it should keep running, remove `restart: "no"`.'
                    return WorkloadFailure(service, JOB_RUNNING, cause, fix, self._read_logs(pod, status["name"]))
        return None

    def _read_evidence(self) -> ClusterObjects:
        """Return the namespace's objects and events, as `fairlead why` reads them."""

        async def fetch(path: str) -> Document | None:
            prefix, _, collection = path.partition("?")[0].rpartition("/")
            scoped = path.replace(f"{prefix}/", f"{prefix}/namespaces/{self.namespace.name}/", 1)
            is_cluster_scoped = collection in ("nodes", "persistentvolumes", "storageclasses", "ingressclasses")
            try:
                return self.namespace.api.get(path if is_cluster_scoped or "/namespaces" in prefix else scoped)
            except ApiError:  # A tenant's member cannot read nodes.
                return None

        return asyncio.run(read_objects(fetch, time.time()))

    def _read_logs(self, pod: Document, container: str) -> list[str]:
        """Return a container's last lines. A container that has just restarted has none yet."""
        for previous in ("false", "true"):
            query = {"container": container, "tailLines": LOG_LINES, "previous": previous}
            path = self.namespace.format_path("Pod", f"{get_name(pod)}/log", **query)
            with suppress(FairleadError, OSError, HTTPException):
                if lines := list(self.namespace.api.read_lines(path)):
                    return lines
        return []


def _find_rejection(workload: Document) -> str:
    """Return why the API server refuses a Deployment's pods, or ""."""
    condition = find_condition(workload.get("status", {}), "ReplicaFailure")
    return str(get_field(condition, "message") or "") if condition.get("status") == "True" else ""
