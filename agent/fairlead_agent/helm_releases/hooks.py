"""Follows the pods of a release's hooks while Helm runs.

Helm can delete a hook as soon as it fails, so the last lines of its log and its Secrets are read before that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import quote, urlencode

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.pod_secrets import PodSecrets
from fairlead_agent.helm_releases.records import HelmRecord, Hook
from fairlead_agent.helm_releases.redaction import redact
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.kubernetes.client import Document, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.protocol.hook_logs import format_hook_log

EVENTS: Mapping[HelmReleaseAction, tuple[str, ...]] = {
    HelmReleaseAction.NONE: (),
    HelmReleaseAction.INSTALL: ("pre-install", "post-install"),
    HelmReleaseAction.UPGRADE: ("pre-upgrade", "post-upgrade"),
    HelmReleaseAction.ROLLBACK: ("pre-rollback", "post-rollback"),
    HelmReleaseAction.UNINSTALL: ("pre-delete", "post-delete"),
}
ALL_EVENTS = tuple(event for events in EVENTS.values() for event in events)
POLL_SECONDS = 0.5
LOG_LINES = 20
_MAX_LOG_BYTES = 256 << 10
_MAX_LOG_LENGTH = 2000
_RUNNING, _FAILED = "Running", "Failed"


class HookMonitor:
    """Remembers the hook that Helm is running or that has failed, and the last lines of its pod's log.

    `base` is the number of the latest revision before Helm started.
    """

    def __init__(self, api: KubernetesApi, store: HelmReleaseStore, action: HelmReleaseAction, base: int) -> None:
        self._api, self._store, self._action, self._base = api, store, action, base
        self._record_version = ""
        self.record: HelmRecord | None = None
        self.hook: Hook | None = None
        self.pod = self.log = self.problem = ""
        self._secrets = PodSecrets(api)
        self._is_hook_pending = False

    def describe_progress(self) -> str:
        if self.hook is None or not self._is_hook_pending:
            return f"running `helm {self._action}`"
        problem = f" ({self.problem})" if self.problem else ""
        return f"waiting for the {self.hook.event} hook {self.hook.target.label}{problem}"

    def describe_failure(self, secrets: Iterable[str]) -> str:
        """Return the text to add to Helm's error, or "" if no hook has failed. `secrets` are those of the release."""
        if self.hook is None or not self.pod:
            return ""
        if not self.log:
            return f"Pod {self.pod} has no log{f' ({self.problem})' if self.problem else ''}."
        if unread := self._secrets.unread_names - self._list_hook_secrets():
            namespace, _, name = self.pod.partition("/")
            return (
                f"The hook's log is withheld, because Secret {min(unread)} could not be read to hide its values. "
                f"If the pod still exists, run `kubectl logs --namespace {namespace} {name}`."
            )
        # The log is redacted first, because a cut could split a secret.
        return format_hook_log(self.pod, redact(self.log, {*secrets, *self._secrets.values})[-_MAX_LOG_LENGTH:])

    def _list_hook_secrets(self) -> set[str]:
        """Return the names of the Secrets that are hooks. Helm can delete them, but its record has their values."""
        hooks = self.record.list_hooks(*EVENTS[self._action]) if self.record else ()
        return {hook.target.name for hook in hooks if hook.target.kind == "Secret"}

    async def poll_forever(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self.poll()

    async def poll(self) -> None:
        """Update the state. Errors are ignored, because they must not fail the release."""
        with suppress(ApiFailure, HelmReleaseError):
            await self._update_hook()
            if self.hook is not None and (pods := await list_hook_pods(self._api, self.hook)):
                await self._read_log(max(pods, key=lambda pod: pod["metadata"]["creationTimestamp"]))
            self._is_hook_pending = self.hook is not None and await _is_pending(self._api, self.hook)

    async def _update_hook(self) -> None:
        """Read Helm's latest record if it has changed. Helm saves the record before each hook."""
        history = await self._store.read_history()
        if not history or history[-1].resource_version == self._record_version:
            return
        if history[-1].number <= self._base and self._action is not HelmReleaseAction.UNINSTALL:
            return
        self.record = record = await self._store.read_record(history[-1])
        self._record_version = history[-1].resource_version
        hooks = await asyncio.to_thread(list, record.list_hooks(*EVENTS[self._action]))
        hook = next((item for item in hooks if item.phase in (_RUNNING, _FAILED)), None)
        if hook is None or self.hook is None or hook.target != self.hook.target:
            self.pod = self.log = self.problem = ""
            self._secrets = PodSecrets(self._api)
        self.hook = hook

    async def _read_log(self, pod: Document) -> None:
        namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
        self.problem = next(_list_start_problems(pod), "")
        if not self.log:
            self.pod = f"{namespace}/{name}"
        await self._secrets.read(pod)
        if container := _choose_container(pod):
            query = urlencode({"container": container, "tailLines": LOG_LINES, "limitBytes": _MAX_LOG_BYTES})
            target = f"/api/v1/namespaces/{namespace}/pods/{name}/log?{query}"
            if log := (await self._api.send("GET", target, accept="*/*")).rstrip():
                await self._secrets.read(pod, is_refresh=log != self.log)
                self.pod, self.log = f"{namespace}/{name}", log


async def _is_pending(api: KubernetesApi, hook: Hook) -> bool:
    """Return whether Helm still waits for a hook. Helm's record lists the last hook as running even after its end."""
    target = hook.target
    path = f"namespaces/{quote(target.namespace, safe='')}/{target.kind.lower()}s/{quote(target.name, safe='')}"
    if target.kind == "Pod":
        pod = await api.get(f"/api/v1/{path}")
        return pod is not None and get_field(pod, "status", "phase") != "Succeeded"
    job = await api.get(f"/apis/batch/v1/{path}") if target.kind == "Job" else None
    conditions = [(item.get("type"), item.get("status")) for item in get_list(job, "status", "conditions")]
    return job is not None and ("Complete", "True") not in conditions


async def list_hook_pods(api: KubernetesApi, hook: Hook) -> list[Document]:
    """Return the pods of a hook that is a Job or a Pod."""
    target = hook.target
    pods = f"/api/v1/namespaces/{quote(target.namespace, safe='')}/pods"
    if target.kind == "Job":
        selector = f"batch.kubernetes.io/job-name={target.name}"
        return [pod async for pod in api.list_items(pods, labelSelector=selector)]
    pod = await api.get(f"{pods}/{quote(target.name, safe='')}") if target.kind == "Pod" else None
    return [pod] if pod else []


async def find_running_hook(api: KubernetesApi, record: HelmRecord) -> Hook | None:
    """Return a hook that still runs after Helm has stopped. The next Helm would kill it, perhaps during a migration."""
    for hook in await asyncio.to_thread(list, record.list_hooks(*ALL_EVENTS)):
        pods = await list_hook_pods(api, hook) if hook.phase == _RUNNING else ()
        if any(get_field(status, "state", "running") for pod in pods for status in _list_container_statuses(pod)):
            return hook
    return None


def _list_container_statuses(pod: Document) -> list[Any]:
    return [*get_list(pod, "status", "initContainerStatuses"), *get_list(pod, "status", "containerStatuses")]


def _choose_container(pod: Document) -> str:
    """Return the name of the container that has failed, or else of the last one that is running."""
    statuses = _list_container_statuses(pod)
    for status in statuses:
        if any(get_field(status, key, "terminated", "exitCode") for key in ("state", "lastState")):
            return str(status["name"])
    return next((status["name"] for status in reversed(statuses) if get_field(status, "state", "running")), "")


def _list_start_problems(pod: Document) -> Iterator[str]:
    """Yield the reasons why a pod or its containers have not started, such as "ImagePullBackOff"."""
    for condition in get_list(pod, "status", "conditions"):
        if (condition.get("type"), condition.get("status")) == ("PodScheduled", "False"):
            yield str(condition.get("reason"))
    for status in _list_container_statuses(pod):
        reason = get_field(status, "state", "waiting", "reason")
        if reason and reason != "PodInitializing":
            yield str(reason)
