"""Reads the progress of a workload from its status and its pods."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, TEMPLATE_LABEL, get_label, get_name, get_pod_template
from fairlead_wire.applications.fields import find_condition
from fairlead_wire.applications.pod_status import PodPhase, read_trouble
from fairlead_wire.kubernetes.object_fields import get_controller, get_field, get_list, get_map


def is_complete(workload: Document) -> bool:
    """Return whether a Job has succeeded, or a Deployment has only ready pods of its latest template."""
    status = get_map(workload, "status")
    if workload["kind"] == "Job":
        return find_condition(dict(status), "Complete").get("status") == "True"
    counts = {status.get(key, 0) for key in ("replicas", "updatedReplicas", "availableReplicas")}
    return is_observed(workload) and counts == {workload["spec"]["replicas"]}


def has_started(deployment: Document, pods: Sequence[Document], now: float) -> bool:
    """Return whether the latest template has been ready, or runs and still starts, as a large database may."""
    status = deployment.get("status", {})
    was_available = find_condition(status, "Progressing").get("reason") == "NewReplicaSetAvailable"
    if was_available and status.get("updatedReplicas") and is_observed(deployment):
        return True
    for pod in select_pods(deployment, pods):
        trouble = read_trouble(pod, now)
        has_restarted = any(item.get("restartCount") for item in get_list(pod, "status", "containerStatuses"))
        if not has_restarted and (trouble is None or (trouble.phase is PodPhase.NOT_READY and trouble.probe)):
            return True
    return False


def is_observed(workload: Document) -> bool:
    """Return whether a workload's controller has seen its latest spec."""
    return bool(get_field(workload, "status", "observedGeneration") == workload["metadata"]["generation"])


def can_run(document: Document) -> bool:
    """Return whether a pod has not ended, or a ReplicaSet can create one."""
    if document["kind"] == "ReplicaSet":
        return bool(document["spec"]["replicas"])
    return get_field(document, "status", "phase") not in ("Succeeded", "Failed")


def get_version(workload: Document) -> str:
    """Return the label that distinguishes the pods of a workload from those of its other releases."""
    return get_label(get_pod_template(workload), TEMPLATE_LABEL)


def get_image(workload: Document) -> str:
    """Return the image of a workload's main container."""
    return str(get_pod_template(workload)["spec"]["containers"][0]["image"])


def select_pods(workload: Document, pods: Sequence[Document]) -> list[Document]:
    """Return the pods of a workload's latest template, except those that are being deleted."""
    template = get_pod_template(workload)
    return [
        pod
        for pod in pods
        if all(get_label(pod, label) == get_label(template, label) for label in (SERVICE_LABEL, TEMPLATE_LABEL))
        and (workload["kind"] != "Job" or get_controller(pod).get("name") == get_name(workload))
        and "deletionTimestamp" not in pod["metadata"]
    ]
