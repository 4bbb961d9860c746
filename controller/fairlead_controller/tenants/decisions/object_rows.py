"""Reduces a tenant's workloads and Kubernetes events to the fields that its members see. No I/O.

A pod template can contain secrets, so only its images are kept.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_wire.applications.fields import Document, clean_text, find_condition, get_key, get_time
from fairlead_wire.kubernetes.object_fields import get_controller, get_field, get_list, get_map
from fairlead_wire.kubernetes.pod_owners import find_workload

CRON_JOB = "CronJob"
CONTROLLER_KINDS = ("Deployment", "StatefulSet", "DaemonSet", CRON_JOB)
MAX_IMAGES = 10


@dataclass(frozen=True)
class WorkloadRow:
    """A workload in any state. `name` has the format NAMESPACE/NAME. A CronJob has no counts of pods."""

    name: str
    kind: str
    ready_pods: int
    desired_pods: int
    images: tuple[str, ...]


@dataclass(frozen=True)
class EventRow:
    """The columns of `kubectl get events`. `at` is the Unix time of the latest occurrence."""

    at: float
    is_warning: bool
    reason: str
    subject: str
    message: str
    count: int


def read_controller_row(kind: str, document: Document) -> WorkloadRow:
    """Summarize an object that has one of the `CONTROLLER_KINDS`."""
    name = "/".join(get_key(document))
    spec = get_map(document, "spec")
    status = get_map(document, "status")
    if kind == CRON_JOB:
        return WorkloadRow(name, kind, 0, 0, _list_images(get_map(spec, "jobTemplate", "spec", "template")))
    images = _list_images(get_map(spec, "template"))
    if kind == "DaemonSet":
        return WorkloadRow(name, kind, status.get("numberReady", 0), status.get("desiredNumberScheduled", 0), images)
    return WorkloadRow(name, kind, status.get("readyReplicas", 0), spec.get("replicas", 1), images)


def read_pod_owner_row(pod: Document) -> WorkloadRow | None:
    """Return a pod as a part of an operator's resource, or as its own workload. Other pods have no row."""
    namespace, name = get_key(pod)
    kind = "Pod"
    if owner := find_workload(pod):
        name = clean_text(owner.name)
        kind = clean_text(owner.kind)
    elif get_controller(pod):
        return None
    if kind in CONTROLLER_KINDS or get_field(pod, "status", "phase") in ("Succeeded", "Failed"):
        return None
    is_ready = find_condition(pod.get("status"), "Ready").get("status") == "True"
    return WorkloadRow(f"{namespace}/{name}", kind, int(is_ready), 1, _list_images(pod))


def merge_workload_rows(rows: Iterable[WorkloadRow]) -> list[WorkloadRow]:
    """Add up the rows of each workload, and sort the results by name."""
    groups: dict[tuple[str, str], list[WorkloadRow]] = defaultdict(list)
    for row in rows:
        groups[row.name, row.kind].append(row)
    return [
        WorkloadRow(
            name,
            kind,
            sum(row.ready_pods for row in group),
            sum(row.desired_pods for row in group),
            tuple(dict.fromkeys(image for row in group for image in row.images))[:MAX_IMAGES],
        )
        for (name, kind), group in sorted(groups.items())
    ]


def _list_images(pod: Document) -> tuple[str, ...]:
    containers = (*get_list(pod, "spec", "containers"), *get_list(pod, "spec", "initContainers"))
    return tuple(dict.fromkeys(clean_text(container.get("image")) for container in containers))[:MAX_IMAGES]


def read_event_row(event: Document) -> EventRow:
    """Summarize a Kubernetes Event. Its message can still name a node."""
    subject = get_map(event, "involvedObject")
    paths = (("series", "lastObservedTime"), ("lastTimestamp",), ("eventTime",), ("metadata", "creationTimestamp"))
    # A member can write any time into an Event, and a year outside this range cannot be formatted.
    at = next((at for path in paths if 0 < (at := get_time(event, *path)) < 2**33), 0.0)
    return EventRow(
        at,
        event.get("type") == "Warning",
        clean_text(event.get("reason")),
        clean_text(f"{subject.get('kind', '')} {get_key(event)[0]}/{subject.get('name', '')}"),
        clean_text(event.get("message")),
        get_field(event, "series", "count") or event.get("count") or 1,
    )
