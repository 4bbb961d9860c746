"""Builds the Deployment, Job or CronJob that runs a service's pods."""

from __future__ import annotations

import re
from collections.abc import Sequence

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    HELPER_IMAGE,
    HELPER_RESOURCES,
    PLACEMENT_LABEL,
    TEMPLATE_LABEL,
    build_labels,
    build_object,
    compute_hash,
    get_label,
    get_pod_template,
)
from fairlead_cli.deploy.translation.pods import POD_DEFAULTS, Pod
from fairlead_cli.deploy.translation.services import ROLE_LABEL, Role, Service, ServiceKind
from fairlead_cli.deploy.translation.writers import add_labels

MIN_READY_SECONDS = 2
UNPROBED_MIN_READY_SECONDS = 10
"""Without a probe, a container is ready when it starts. It must run this long before it replaces the old one."""
DEFAULT_JOB_RETRIES = 3
_SCHEDULE = re.compile(r"@[a-z]+|(\S+ +){4}\S+")
_ON_FAILURE = re.compile(r"on-failure(?::([0-9]{1,3}))?")


def build_workload(
    namespace: str, service: Service, role: Role, pod: Pod, restart_with: Sequence[Pod], findings: Findings
) -> Document:
    """Return the workload of a service. A change of the pods in `restart_with` replaces its pods."""
    version = compute_hash([pod.template, [item.template for item in restart_with]])
    if role is Role.STORE and all(item.running_version for item in (pod, *restart_with)):
        version = pod.running_version
    template = add_labels(pod.template, {TEMPLATE_LABEL: version})
    return add_labels(_build_controller(namespace, service, pod, template, findings), {ROLE_LABEL: role.value})


def _build_controller(namespace: str, service: Service, pod: Pod, template: Document, findings: Findings) -> Document:
    name = service.object_name
    if service.kind is ServiceKind.SERVER:
        return build_object("Deployment", namespace, name, name, spec=_build_deployment_spec(service, pod, template))
    retries = _ON_FAILURE.fullmatch(service.spec.get("restart", ""))
    job = _build_job_spec(template, int(retries[1] or DEFAULT_JOB_RETRIES) if retries else 0)
    if service.replicas != 1:
        job |= {"completions": service.replicas, "parallelism": service.replicas}
    if service.kind is ServiceKind.ONE_TIME:
        job["podReplacementPolicy"] = "Failed"  # By default, a second pod starts while the first one is stopping.
        # The template of a Job cannot change, so the name must.
        return build_object("Job", namespace, f"{name}-{get_label(template, TEMPLATE_LABEL)}", name, spec=job)
    schedule = str(service.get_extension("schedule")).strip()
    if not _SCHEDULE.fullmatch(schedule):
        findings.refuse(service.format_key("x-fairlead.schedule"), 'Use five cron fields, such as "30 2 * * *".')
    spec = {
        "schedule": schedule,
        "timeZone": service.get_extension("time_zone") or "Etc/UTC",
        "concurrencyPolicy": "Forbid",
        "jobTemplate": {"spec": job},
    }
    return build_object("CronJob", namespace, name, name, spec=spec)


def _build_deployment_spec(service: Service, pod: Pod, template: Document) -> Document:
    has_probe = "startupProbe" in template["spec"]["containers"][0]
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": pod.surge}}
    return {
        "replicas": service.replicas,
        "selector": {"matchLabels": build_labels(service.object_name)},
        "strategy": {"type": "Recreate"} if pod.stops_first else rolling,
        "minReadySeconds": MIN_READY_SECONDS if has_probe else UNPROBED_MIN_READY_SECONDS,
        # An old ReplicaSet would keep its image forever, and would name Secrets that were deleted.
        "revisionHistoryLimit": 0,
        "template": template,
    }


def _build_job_spec(template: Document, retries: int) -> Document:
    return {
        "backoffLimit": retries,
        "template": {**template, "spec": {**template["spec"], "restartPolicy": "Never"}},
    }


def build_helper_pod(claims: Sequence[str], command: Sequence[str]) -> Document:
    """Return the spec of a pod that runs a command with each claim mounted at /volumes/NAME."""
    container = {
        "name": "helper",
        "image": HELPER_IMAGE,
        "imagePullPolicy": "IfNotPresent",
        "command": list(command),
        "resources": HELPER_RESOURCES,
        "volumeMounts": [{"name": claim, "mountPath": f"/volumes/{claim}"} for claim in claims],
    }
    return {
        **POD_DEFAULTS,
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }


def build_placement_job(namespace: str, claims: Sequence[str]) -> Document:
    """Return a Job that mounts these claims. A local volume is created on the node of its first pod."""
    name = f"place-volumes-{compute_hash(claims)}"
    labels = {**build_labels(name), TEMPLATE_LABEL: compute_hash(claims)}
    template = {"metadata": {"labels": labels}, "spec": build_helper_pod(claims, ["true"])}
    job = build_object("Job", namespace, name, name, spec=_build_job_spec(template, DEFAULT_JOB_RETRIES))
    job["metadata"]["labels"][PLACEMENT_LABEL] = "true"
    return job


def build_pull_pod(workload: Document, node: str) -> Document:
    """Return a pod that makes a node pull a workload's image. Its command does not exist, so nothing runs."""
    container = {
        "name": "pull",
        "image": get_pod_template(workload)["spec"]["containers"][0]["image"],
        "imagePullPolicy": "IfNotPresent",
        "command": ["/.fairlead/only-pull"],
        "resources": HELPER_RESOURCES,
    }
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    spec = {
        **POD_DEFAULTS,
        "restartPolicy": "Never",
        "containers": [container],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
    }
    return build_object("Pod", workload["metadata"]["namespace"], f"pull-{compute_hash(spec)}", spec=spec)
