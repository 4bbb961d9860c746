"""Lists a cluster's pods, and derives the absent pods of claims from their workloads. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.plan.impact.pod_fit import Pod
from fairlead_controller.plan.impact.scheduling import Object
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

APPLICATION_RESOURCES = ("statefulsets", "deployments")
POD_RESOURCES = ("pods", *APPLICATION_RESOURCES, "cronjobs")


def list_expected_pods(objects: Mapping[str, Sequence[Object]], claims: Collection[str]) -> list[Pod]:
    """Return the unfinished pods, and a pod for each other claim that has a workload. `objects` has `POD_RESOURCES`."""
    unfinished = [item for item in objects["pods"] if get_field(item, "status", "phase") not in ("Succeeded", "Failed")]
    pods = [_build_pod(item, item) for item in unfinished if "deletionTimestamp" not in item["metadata"]]
    terminating = [_build_pod(item, item) for item in unfinished if "deletionTimestamp" in item["metadata"]]
    used = {claim for pod in pods for claim in pod.claims}
    for pod in (*list_application_pods(objects, claims), *_list_job_pods(objects), *terminating):
        if not pod.claims <= used:
            pods.append(pod)
            used |= pod.claims
    return pods


def list_application_pods(objects: Mapping[str, Sequence[Object]], claims: Collection[str]) -> Iterator[Pod]:
    """Yield the pods that the `APPLICATION_RESOURCES` in `objects` describe, even if they are scaled to zero."""
    for workload in objects["statefulsets"]:
        yield from _list_replicas(workload, claims)
    for workload in objects["deployments"]:
        pod = _build_pod(workload, get_map(workload, "spec", "template"))
        yield replace(pod, is_dormant=get_field(workload, "spec", "replicas") == 0)


def _list_job_pods(objects: Mapping[str, Sequence[Object]]) -> Iterator[Pod]:
    for workload in objects["cronjobs"]:
        pod = _build_pod(workload, get_map(workload, "spec", "jobTemplate", "spec", "template"))
        yield replace(pod, is_dormant=True)


def _list_replicas(stateful_set: Object, claims: Iterable[str]) -> Iterator[Pod]:
    """Yield the first pod of a StatefulSet, and the pod of each ordinal that has a claim."""
    spec = get_map(stateful_set, "spec")
    pod = _build_pod(stateful_set, get_map(spec, "template"))
    names = [get_field(item, "metadata", "name") for item in get_list(spec, "volumeClaimTemplates")]
    prefixes = {f"{pod.namespace}/{name}-{pod.name}" for name in names}
    first = get_field(spec, "ordinals", "start") or 0
    matches = (re.fullmatch(r"(.*)-(\d+)", claim) for claim in claims)
    for ordinal in sorted({first, *(int(match[2]) for match in matches if match and match[1] in prefixes)}):
        own = [{"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{pod.name}-{ordinal}"}} for name in names]
        yield replace(
            pod,
            name=f"{pod.name}-{ordinal}",
            spec={**pod.spec, "volumes": [*get_list(pod.spec, "volumes"), *own]},
            claims=pod.claims | {f"{prefix}-{ordinal}" for prefix in prefixes},
            is_dormant=not first <= ordinal < first + spec.get("replicas", 1),
        )


def _build_pod(owner: Object, template: Object) -> Pod:
    namespace = owner["metadata"].get("namespace", "")
    spec = get_map(template, "spec")
    names = (get_field(item, "persistentVolumeClaim", "claimName") for item in get_list(spec, "volumes"))
    claims = frozenset(f"{namespace}/{name}" for name in names if name)
    return Pod(namespace, owner["metadata"]["name"], get_map(template, "metadata", "labels"), spec, claims)
