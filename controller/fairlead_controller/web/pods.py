"""Lists pods for the dashboard through a control plane agent, with any container runtime.

Pods are listed only while a page that shows them is open. Only the fields of `PodRow` are kept, because a pod's spec
can contain secrets.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from markupsafe import Markup

from fairlead.agent.v1 import listing_pb2
from fairlead_controller.api.actions.live_objects import list_summaries
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.web.html import load_macros
from fairlead_wire.errors import FairleadError

MAX_LISTED_PODS = 1000
MAX_POD_ROWS = 200
REFRESH_SECONDS = 10.0
_MACROS = load_macros("pods")


@dataclass(frozen=True)
class ContainerLink:
    """A container of a pod, and the query of its logs page. The query is empty if the container has never started."""

    name: str
    query: Mapping[str, str]


@dataclass(frozen=True)
class PodRow:
    """The columns of `kubectl get pods`. `health` is "healthy", "completed", "changing" or "unhealthy"."""

    namespace: str
    name: str
    node: str
    state: str
    health: str
    ready: str
    restarts: int
    containers: tuple[ContainerLink, ...]


class PodTable:
    """Renders the pods of one page. `node` and `namespace` limit the list, and `search` is a part of a pod's name."""

    def __init__(self, deps: ApiDependencies, node: str = "", namespace: str = "", search: str = "") -> None:
        self._deps = deps
        self._node = node
        self._namespace = namespace
        self._search = search
        self._listed_at = 0.0
        self._html = Markup()

    async def render(self, cluster: str) -> Markup:
        """Render the table or the reason why the pods cannot be listed. A recent result is reused."""
        if abs(self._deps.clock.now() - self._listed_at) >= REFRESH_SECONDS:
            self._html = await self._list_and_render(cluster)
            self._listed_at = self._deps.clock.now()
        return self._html

    async def _list_and_render(self, cluster: str) -> Any:
        selector = f"spec.nodeName={self._node}" if self._node else ""
        query = listing_pb2.ListObjects(resource="pods", namespace=self._namespace, field_selector=selector)
        try:
            pods = await list_summaries(self._deps, cluster, query, build_pod_row, MAX_LISTED_PODS + 1)
        except FairleadError as error:
            return _MACROS.remark(f"Cannot list the pods. {error}")
        rows = sort_pod_rows(pod for pod in pods[:MAX_LISTED_PODS] if self._search in pod.name)
        searched = MAX_LISTED_PODS if len(pods) > MAX_LISTED_PODS else 0
        return _MACROS.pods(rows[:MAX_POD_ROWS], len(rows), searched, not self._node)


def sort_pod_rows(rows: Iterable[PodRow]) -> list[PodRow]:
    """Sort pods by name, starting with those that have a problem."""
    return sorted(rows, key=lambda row: (row.health in ("healthy", "completed"), row.namespace, row.name))


def build_pod_row(pod: Mapping[str, Any]) -> PodRow:
    """Summarize a Pod object."""
    metadata = pod["metadata"]
    spec = pod.get("spec", {})
    status = pod.get("status", {})
    node = spec.get("nodeName", "")
    main = status.get("containerStatuses", [])
    statuses = [*status.get("initContainerStatuses", []), *main]
    ready = sum(bool(container.get("ready")) for container in main)
    total = len(spec.get("containers", ()))
    state, health = _describe_state(pod, statuses)
    links = tuple(ContainerLink(item["name"], _build_log_query(metadata, node, item)) for item in statuses)
    restarts = sum(container.get("restartCount", 0) for container in statuses)
    return PodRow(metadata["namespace"], metadata["name"], node, state, health, f"{ready}/{total}", restarts, links)


def _describe_state(pod: Mapping[str, Any], statuses: list[Mapping[str, Any]]) -> tuple[str, str]:
    """Return a pod's state in kubectl's words, and its health."""
    status = pod.get("status", {})
    phase = status.get("phase", "Pending")
    conditions = {condition["type"]: condition for condition in status.get("conditions", ())}
    if phase == "Succeeded":
        return "Completed", "completed"
    if pod["metadata"].get("deletionTimestamp"):
        return "Terminating", "changing"
    if status.get("reason"):
        return status["reason"], "unhealthy"
    for container in statuses:
        state = container.get("state", {})
        if state.get("terminated", {}).get("exitCode"):
            return state["terminated"].get("reason", "Error"), "unhealthy"
        if reason := state.get("waiting", {}).get("reason"):
            return reason, "changing" if reason in ("ContainerCreating", "PodInitializing") else "unhealthy"
    if conditions.get("PodScheduled", {}).get("reason") == "Unschedulable":
        return "Unschedulable", "unhealthy"
    # Only the condition changes when the pod's node fails.
    if conditions.get("Ready", {}).get("status") == "True":
        return phase, "healthy"
    return "NotReady" if phase == "Running" else phase, "unhealthy" if phase == "Failed" else "changing"


def _build_log_query(metadata: Mapping[str, Any], node: str, container: Mapping[str, Any]) -> dict[str, str]:
    runtime, _, container_id = container.get("containerID", "").partition("://")
    if not container_id:
        return {}
    if runtime == "docker":
        return {"container": container_id[:12], "on": node}
    return {"container": f"{metadata['namespace']}/{metadata['name']}/{container['name']}", "on": node}
