"""Tests the new images of an add-on's DaemonSet in a canary pod, before any pod with host ports is replaced.

Such a DaemonSet must stop a node's pod before it starts the next one, so a broken image would close that node's ports.
The canary has no host ports and no labels, so it receives no traffic. It runs on the node of a ready pod.

Every control plane agent repeats this check, and all of them share one canary. It is deleted once the DaemonSet has the
assigned images, which is also the case after an undo.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from fairlead_agent.components.readiness import build_pods_path, is_pod_serving, list_pod_problems
from fairlead_agent.effects import ApplyResult
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list
from fairlead_wire.protocol.cni import INGRESS_NAMESPACE
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

Object = Mapping[str, Any]

CANARY = "fairlead.dev/canary"
"""The annotation with the digest of the pod template that a canary tests."""
MAX_RESTARTS = 2
"""The same rollout can restart the runtime or an API server, which may cause a single failure."""


async def check_canary(api: KubernetesApi, path: str, desired: Object) -> ApplyResult | None:
    """Return why a DaemonSet must not be applied yet, or None if it can be. Raises `ApiFailure`."""
    if not _has_host_ports(desired) or (live := await api.get(path)) is None:
        return None
    canary = await api.get(_get_canary_path(live))
    if canary is not None and CANARY not in get_annotations(canary):
        return None
    has_new_image = not _list_images(desired) <= _list_images(live)
    if has_new_image:
        return await _test_new_images(api, live, desired, canary)
    if canary is not None:
        await _delete_canary(api, live)
    return None


async def _test_new_images(
    api: KubernetesApi, live: Object, desired: Object, canary: Object | None
) -> ApplyResult | None:
    """Return the result of the existing canary if it is still valid. Otherwise, replace the canary."""
    if canary is not None and _has_template(canary, desired) and _is_crashing(canary):
        return _judge_canary(canary, live)
    nodes = await _list_serving_nodes(api, live)
    if canary is not None:
        if _is_current(canary, desired, nodes):
            return _judge_canary(canary, live)
        await _delete_canary(api, live)
    if not nodes:  # There is no working pod to protect.
        return None
    return await _start_canary(api, live, desired, nodes[0])


async def _start_canary(api: KubernetesApi, live: Object, desired: Object, node: str) -> ApplyResult | None:
    try:
        await api.create(_get_pod_collection(live), _build_canary(live, desired, node))
    except ApiFailure as failure:
        if not failure.is_temporary:
            return None  # The user's quota or admission policy must not block security patches.
        if failure.status != 409:  # With that status, another agent has just created the canary.
            raise
    return _judge_canary(await api.read(_get_canary_path(live)), live)


async def _delete_canary(api: KubernetesApi, live: Object) -> None:
    await api.delete(_get_canary_path(live), gracePeriodSeconds=0)  # Its node may be unreachable.


async def is_mounted_by_ingress(api: KubernetesApi, path: str) -> bool:
    """Return whether an object is an older edition's ConfigMap that the ingress needs if its canary fails.

    That ConfigMap is left behind. Its deletion cannot wait, because an unfinished deletion hides the add-on's failure.
    """
    collection, _, name = path.rpartition("/")
    if collection != f"/api/v1/namespaces/{INGRESS_NAMESPACE}/configmaps" or not name.startswith("middlewares-"):
        return False
    daemon_sets = api.list_items(f"/apis/apps/v1/namespaces/{INGRESS_NAMESPACE}/daemonsets")
    volumes = [volume async for item in daemon_sets for volume in get_list(_get_pod_spec(item), "volumes")]
    return any(get_field(volume, "configMap", "name") == name for volume in volumes)


async def _list_serving_nodes(api: KubernetesApi, live: Object) -> list[str]:
    pods = get_list(await api.read(build_pods_path(live)), "items")
    return sorted(pod["spec"]["nodeName"] for pod in pods if is_pod_serving(pod))


def _judge_canary(canary: Object, live: Object) -> ApplyResult | None:
    has_no_room = _has_ended(canary) and not _list_statuses(canary)  # The kubelet has rejected the pod.
    if is_pod_serving(canary) or has_no_room:
        return None
    subject = f"DaemonSet {live['metadata']['name']}"
    name = canary["metadata"]["name"]
    cause = next((f"; {problem}" for problem in list_pod_problems(canary)), "")
    if _is_crashing(canary):
        message = f"{subject} keeps its current pods, because the new image crashes in pod {name}{cause}"
        return ApplyResult(False, False, message)
    return ApplyResult(False, True, f"{subject}: testing the new image in pod {name}{cause}", unready=True)


def _build_canary(live: Object, desired: Object, node: str) -> Object:
    """Build a pod from the new template. It requests no resources and has no priority, so it preempts no other pod."""
    spec = _omit(_get_pod_spec(desired), "priorityClassName")
    containers = [_omit(container, "ports", "resources") for container in spec["containers"]]
    owner = {"apiVersion": "apps/v1", "kind": "DaemonSet", **{key: live["metadata"][key] for key in ("name", "uid")}}
    metadata = {
        "name": _get_canary_name(live),
        "annotations": {CANARY: _hash_template(desired)},
        "ownerReferences": [owner],
    }
    return {"metadata": metadata, "spec": {**spec, "containers": containers, "nodeName": node}}


def _is_current(canary: Object, desired: Object, nodes: Sequence[str]) -> bool:
    was_evicted = _has_ended(canary) and bool(_list_statuses(canary))
    return _has_template(canary, desired) and canary["spec"]["nodeName"] in nodes and not was_evicted


def _has_template(canary: Object, desired: Object) -> bool:
    return str(get_annotations(canary)[CANARY]) == _hash_template(desired)


def _has_ended(canary: Object) -> bool:
    return get_field(canary, "status", "phase") in ("Failed", "Succeeded")


def _is_crashing(canary: Object) -> bool:
    return any(status["restartCount"] >= MAX_RESTARTS for status in _list_statuses(canary))


def _list_statuses(canary: Object) -> Sequence[Object]:
    return get_list(canary, "status", "containerStatuses")


def _has_host_ports(daemon_set: Object) -> bool:
    spec = _get_pod_spec(daemon_set)
    ports = (port for container in spec.get("containers", ()) for port in container.get("ports", ()))
    return not spec.get("hostNetwork") and any("hostPort" in port for port in ports)


def _get_canary_name(daemon_set: Object) -> str:
    return f"{daemon_set['metadata']['name']}-canary"


def _get_canary_path(daemon_set: Object) -> str:
    return f"{_get_pod_collection(daemon_set)}/{_get_canary_name(daemon_set)}"


def _get_pod_collection(daemon_set: Object) -> str:
    return f"/api/v1/namespaces/{daemon_set['metadata']['namespace']}/pods"


def _get_pod_spec(daemon_set: Object) -> Object:
    return get_field(daemon_set, "spec", "template", "spec") or {}


def _list_images(daemon_set: Object) -> set[str]:
    return {container["image"] for container in _get_pod_spec(daemon_set)["containers"]}


def _hash_template(daemon_set: Object) -> str:
    return compute_digest(to_canonical_json(_get_pod_spec(daemon_set)).encode())[:16]


def _omit(fields: Object, *names: str) -> Object:
    return {name: value for name, value in fields.items() if name not in names}
