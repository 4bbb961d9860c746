"""Waits until the pods that mount an add-on's ConfigMap have loaded its current content.

The kubelet refreshes a ConfigMap volume about once a minute, and immediately after any change to the pod. An annotation
on the pod causes that change, and finally records the result. Several agents can do this at once.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fairlead_agent.components.readiness import is_pod_serving
from fairlead_agent.kubernetes.client import KubernetesApi, unless_missing
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.annotations import LOADED_AT
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list

MAX_PODS_PER_CHECK = 50
_UNREACHABLE = "unreachable"


async def find_reload_problem(api: KubernetesApi, config_map: Mapping[str, Any]) -> str:
    """Return why a ConfigMap is not in effect yet, or "" if it is. Other objects have no such problem."""
    target = get_annotations(config_map).get(LOADED_AT)
    if not target:
        return ""
    name = config_map["metadata"]["name"]
    collection = f"/api/v1/namespaces/{config_map['metadata']['namespace']}/pods"
    try:
        pods = [pod async for pod in api.list_items(collection) if _is_outdated(pod, name, target)]
        loaded = [await _reload(api, collection, pod, target) for pod in pods[:MAX_PODS_PER_CHECK]]
    except ApiFailure as failure:
        return f"ConfigMap {name}: {failure}"
    remaining = len(pods) - sum(loaded)
    return f"ConfigMap {name}: waiting for {remaining} of its pods to load it" if remaining else ""


def _is_outdated(pod: Mapping[str, Any], config_map: str, target: str) -> bool:
    """Return whether a serving pod may have older content. Any other pod loads the current content when it starts."""
    has_volume = any(get_field(item, "configMap", "name") == config_map for item in get_list(pod, "spec", "volumes"))
    return has_volume and is_pod_serving(pod) and get_annotations(pod).get(LOADED_AT) != target


async def _reload(api: KubernetesApi, collection: str, pod: Mapping[str, Any], target: str) -> bool:
    """Annotate a pod, and return whether it needs no further check.

    A pod that the API server cannot reach twice is not awaited, because a NetworkPolicy would then block every change.
    Its kubelet still refreshes the volume.
    """
    path = f"{collection}/{pod['metadata']['name']}"
    port, _, probe = target.partition("/")
    value = target
    try:
        await api.send("GET", f"{path}:{port}/proxy/{probe}")
    except ApiFailure as failure:
        if failure.status in (404, 429):
            # A new value for each attempt, because the kubelet can receive the pod's change before the ConfigMap's.
            value = f"pending-{pod['metadata']['resourceVersion']}"
        elif get_annotations(pod).get(LOADED_AT) != _UNREACHABLE:
            value = _UNREACHABLE
    await unless_missing(api.patch(path, {"metadata": {"annotations": {LOADED_AT: value}}}))
    return value == target
