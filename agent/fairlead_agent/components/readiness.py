"""Decides whether an add-on's Kubernetes object is ready, based on its status and its pods. No I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

from fairlead_agent.http_client import shorten_to_line
from fairlead_wire.kubernetes.annotations import is_suspended_by_restore

Object = Mapping[str, Any]

_POST_FILTER_RESULTS = re.compile(r"\.? (no new claims to deallocate|preemption:).*", re.DOTALL)
"""The end of a scheduler message, which lists failed attempts at preemption and deallocation, not the cause."""


def find_readiness_problem(live: Object, pods: Sequence[Object] = (), offline_nodes: Collection[str] = ()) -> str:
    """Return why an object is not ready, without a final period, or "" if it is ready.

    If its `pods` are passed, the message includes the cause found in them. A DaemonSet needs no pod on
    `offline_nodes`.
    """
    failed_nodes = {*offline_nodes, *(pod["spec"].get("nodeName") for pod in pods if _is_on_failed_node(pod))}
    problem = (
        _READINESS_CHECKS.get(live["kind"], _assume_ready)(live, len(failed_nodes))
        if _is_observed(live)
        else "waiting for the rollout to start"
    )
    if not problem:
        return ""
    current_pods = (pod for pod in pods if not find_shutdown_time(pod))
    pod_problem = next((reason for pod in current_pods for reason in list_pod_problems(pod)), "")
    return "; ".join(filter(None, (f"{live['kind']} {live['metadata']['name']}: {problem}", pod_problem)))


def count_updated_pods(live: Object) -> int:
    """Return the number of a DaemonSet's pods that have its current template, or 0 for another kind."""
    return int(live.get("status", {}).get("updatedNumberScheduled", 0)) if _is_observed(live) else 0


def build_pods_path(live: Object) -> str:
    """Return the API path that lists an object's pods, or "" if it has no pod selector."""
    labels = live.get("spec", {}).get("selector", {}).get("matchLabels")
    if not labels:
        return ""
    query = urlencode({"labelSelector": ",".join(f"{key}={value}" for key, value in labels.items())})
    return f"/api/v1/namespaces/{live['metadata']['namespace']}/pods?{query}"


def list_suspect_nodes(live: Object, pods: Sequence[Object]) -> list[str]:
    """Return the nodes on which a DaemonSet's pod may be unready because the node was shut down.

    Only the Node shows this. The kubelet has terminated the pod, and the replacement stays Pending.
    """
    if live["kind"] != "DaemonSet":
        return []
    unready = (pod for pod in pods if _get_condition(pod, "ContainersReady").get("status") != "True")
    return sorted({pod["spec"].get("nodeName", "") for pod in unready} - {""})


def is_node_offline(node: Object) -> bool:
    """Return whether a Node's kubelet has stopped reporting."""
    return _get_condition(node, "Ready").get("status") == "Unknown"


def is_pod_serving(pod: Object) -> bool:
    """Return whether a pod is ready, and is not being deleted."""
    return _get_condition(pod, "Ready").get("status") == "True" and "deletionTimestamp" not in pod["metadata"]


def find_shutdown_time(pod: Object) -> str:
    """Return when a node shutdown terminated or rejected a pod, as an RFC 3339 timestamp, or "" for other pods."""
    if pod["status"].get("phase") not in ("Succeeded", "Failed"):
        return ""
    if pod["status"].get("reason") == "NodeShutdown":
        return str(pod["metadata"]["creationTimestamp"])
    disruption = _get_condition(pod, "DisruptionTarget")
    # An eviction has the same reason code.
    return (disruption.get("lastTransitionTime") or "") if "node shutdown" in disruption.get("message", "") else ""


def _is_observed(live: Object) -> bool:
    """Return whether an object's status describes its current spec."""
    generation = live["metadata"].get("generation", 0)
    return bool(live.get("status", {}).get("observedGeneration", generation) >= generation)


def _assume_ready(live: Object, failed_nodes: int) -> str:
    """Report no problem for a kind that has no readiness check."""
    return ""


def _check_deployment(live: Object, failed_nodes: int) -> str:
    """Return why a Deployment is not ready, or "" if it is.

    Outdated pods are subtracted, because they may be the available ones.
    """
    status = live.get("status", {})
    outdated = status.get("replicas", 0) - status.get("updatedReplicas", 0)
    return _describe_missing_pods(status.get("availableReplicas", 0) - outdated, live["spec"]["replicas"])


def _check_daemon_set(live: Object, failed_nodes: int) -> str:
    """Return why a DaemonSet is not ready, or "" if it is.

    Pods on failed nodes are ignored. Such a node is reported separately and needs no pod.
    """
    status = live.get("status", {})
    ready = min(status.get("numberAvailable", 0), status.get("updatedNumberScheduled", 0))
    return _describe_missing_pods(ready, max(1, status.get("desiredNumberScheduled", 0) - failed_nodes))


def _check_job(live: Object, failed_nodes: int) -> str:
    """Return a problem unless the Job has completed, or may have completed before a restore."""
    is_done = _get_condition(live, "Complete").get("status") == "True" or is_suspended_by_restore(live)
    return "" if is_done else "not completed yet"


def _check_api_service(live: Object, failed_nodes: int) -> str:
    """Return why an APIService is not available, or "" if it is."""
    available = _get_condition(live, "Available")
    return "" if available.get("status") == "True" else shorten_to_line(available.get("message", "not available"))


def _check_service(live: Object, failed_nodes: int) -> str:
    """Return a problem if a Service of type LoadBalancer has no external address yet."""
    has_address = live.get("status", {}).get("loadBalancer", {}).get("ingress")
    return (
        ""
        if has_address or live["spec"]["type"] != "LoadBalancer"
        else "waiting for the loadBalancer add-on to assign an IP address"
    )


_READINESS_CHECKS: Mapping[str, Callable[[Object, int], str]] = {
    "Deployment": _check_deployment,
    "DaemonSet": _check_daemon_set,
    "Job": _check_job,
    "APIService": _check_api_service,
    "Service": _check_service,
}


def _describe_missing_pods(ready: int, desired: int) -> str:
    """Return "N of M pods are ready", or "" if enough pods are ready."""
    return "" if ready >= desired else f"{max(0, ready)} of {desired} pods are ready"


def _is_on_failed_node(pod: Object) -> bool:
    """Return whether a pod's node has stopped responding.

    Kubernetes then resets the pod's Ready condition but keeps ContainersReady as the kubelet last reported it.
    """
    return [_get_condition(pod, kind).get("status") for kind in ("Ready", "ContainersReady")] == ["False", "True"]


def list_pod_problems(pod: Object) -> Iterator[str]:
    """Yield why a pod is not scheduled or its containers are not ready."""
    if (scheduled := _get_condition(pod, "PodScheduled")).get("status") == "False":
        cause = _POST_FILTER_RESULTS.sub("", scheduled.get("message", ""))
        yield shorten_to_line(f"a pod cannot be scheduled: {cause}")
    node = pod["spec"].get("nodeName")
    for container in (status for status in pod["status"].get("containerStatuses", ()) if not status["ready"]):
        terminated = container["state"].get("terminated") or container.get("lastState", {}).get("terminated")
        if terminated and terminated["exitCode"]:
            last_line = terminated.get("message", "").strip().rpartition("\n")[2] or terminated.get("reason", "")
            yield shorten_to_line(f"a container on {node} exited with code {terminated['exitCode']}: {last_line}")
        elif message := container["state"].get("waiting", {}).get("message"):
            yield shorten_to_line(f"a container on {node} is waiting: {message}")


def _get_condition(live: Object, kind: str) -> Object:
    """Return the status condition of this type, or an empty mapping if the object has none."""
    return next(
        (condition for condition in live.get("status", {}).get("conditions", ()) if condition["type"] == kind), {}
    )
