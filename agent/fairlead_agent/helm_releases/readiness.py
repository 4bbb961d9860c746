"""Decides whether a release is ready if `helm --wait` cannot. No I/O.

Helm waits until every PersistentVolumeClaim (PVC) is bound. With `WaitForFirstConsumer`, a PVC that only a CronJob
mounts stays Pending until the first Job. For such a release, the agent does the waiting, by the rules of kstatus, which
Helm uses. The exception is a command with a post hook, such as `post-install`, which only Helm can delay.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from fairlead_agent.helm_releases.manifests import ChartObject
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

CLAIM_KIND = "PersistentVolumeClaim"
_DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"
_REPLICATED_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet")
_UNREADY_CONDITIONS = (("Ready", "False"), ("Ready", "Unknown"), ("Reconciling", "True"), ("Stalled", "True"))

Object = Mapping[str, Any]


def list_cron_job_claims(objects: Sequence[ChartObject]) -> list[ChartObject]:
    """Return the PVCs of a release that a CronJob mounts, and no other object."""
    scheduled = set[tuple[str, str]]()
    others = set[tuple[str, str]]()
    for item in objects:
        mounted = scheduled if item.kind == "CronJob" else others
        mounted.update((item.namespace, name) for name in _list_claim_names(item.content))
    return [item for item in objects if item.kind == CLAIM_KIND and (item.namespace, item.name) in scheduled - others]


def _list_claim_names(content: object) -> Iterator[str]:
    if isinstance(content, Mapping):
        if isinstance(name := content.get("claimName"), str):
            yield name
        content = list(content.values())
    if isinstance(content, list):
        for child in content:
            yield from _list_claim_names(child)


def waits_for_consumer(claim: Object, storage_classes: Sequence[Object]) -> bool:
    """Return whether Kubernetes binds a PVC only after a pod has mounted it."""
    if get_field(claim, "spec", "volumeName"):
        return False
    name = get_field(claim, "spec", "storageClassName")
    for item in storage_classes:
        is_default = get_field(item, "metadata", "annotations", _DEFAULT_CLASS) == "true"
        is_selected = is_default if name is None else item["metadata"]["name"] == name
        if is_selected and item.get("volumeBindingMode") == "WaitForFirstConsumer":
            return True
    return False


def explain_unready(live: Object | None) -> str:
    """Return why an object is not ready, or "" if it is."""
    if live is None:
        return "it does not exist"
    spec = get_map(live, "spec")
    status = get_map(live, "status")
    if spec.get("paused") and live["kind"] == "Deployment":
        return ""
    generation = live["metadata"].get("generation")
    if generation is not None and status.get("observedGeneration", generation) != generation:
        return "its controller has not seen the change"
    if live["kind"] in _REPLICATED_KINDS:
        return _explain_missing_pods(live["kind"], spec, status)
    return _explain_status(live["kind"], status)


def _explain_status(kind: str, status: Object) -> str:
    """Return why an object without replicas is not ready, from its phase and its conditions."""
    conditions = [(item.get("type"), item.get("status")) for item in get_list(status, "conditions")]
    match kind:
        case "PersistentVolumeClaim":
            return "" if status.get("phase") == "Bound" else "it is not bound"
        case "Pod":
            is_ready = status.get("phase") == "Succeeded" or ("Ready", "True") in conditions
            return "" if is_ready else "its containers are not ready"
        case "Job":
            return "it has failed" if ("Failed", "True") in conditions else ""
    return next((f"{name} is {value}" for name, value in conditions if (name, value) in _UNREADY_CONDITIONS), "")


def _explain_missing_pods(kind: str, spec: Object, status: Object) -> str:
    desired = spec.get("replicas", 1)
    ready = status.get("readyReplicas", 0)
    updated = status.get("updatedReplicas", 0)
    expected_updates = desired
    if kind == "DaemonSet":
        if "observedGeneration" not in status:
            return "its controller has not seen the change"
        desired = expected_updates = status.get("desiredNumberScheduled", 0)
        ready = status.get("numberAvailable", 0)
        updated = status.get("updatedNumberScheduled", 0)
    elif kind == "Deployment":
        outdated = status.get("replicas", 0) - updated
        ready = max(0, status.get("availableReplicas", 0) - outdated)
    elif kind == "ReplicaSet" or get_field(spec, "updateStrategy", "type") == "OnDelete":
        expected_updates = 0
    else:
        expected_updates -= get_field(spec, "updateStrategy", "rollingUpdate", "partition") or 0
    if ready < desired:
        return f"{ready} of {desired} pods are ready"
    return f"{updated} of {expected_updates} pods are updated" if updated < expected_updates else ""
