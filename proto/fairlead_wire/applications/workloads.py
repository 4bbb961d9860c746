"""Assesses each workload from its pods. A normal start or rollout is not a failure."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from math import inf

from fairlead_wire.applications.objects import ClusterObjects, Controller, Pod, WorkloadKey
from fairlead_wire.applications.pod_diagnosis import (
    FAILURE_SECONDS,
    PROBE_FAILED,
    PROGRESS_SECONDS,
    STARTING,
    diagnose_pod,
)
from fairlead_wire.applications.pod_status import PodPhase
from fairlead_wire.protocol.applications import AppReport, AppState, Diagnosis

SCALED_TO_ZERO = "scaled-to-zero"
_TERMINATING = "pod-terminating"
_TENANT_QUOTA = re.compile(r"exceeded quota: tenant, requested: (\S+)")
"""The message lists only the resources that the request exceeds."""
_QUOTA_SETTINGS = {
    "requests.cpu": "cpu",
    "limits.memory": "memory",
    "requests.storage": "storage",
    "limits.ephemeral-storage": "scratch",
}
"""The tenant's setting for each resource of its ResourceQuota. The numbers of objects follow from `pods`."""


def assess_workloads(objects: ClusterObjects, now: float) -> dict[WorkloadKey, AppReport]:
    """Return the state of every workload."""
    pods: dict[WorkloadKey, list[Pod]] = defaultdict(list)
    for pod in objects.pods:
        if pod.workload:
            pods[pod.workload].append(pod)
    return {key: _assess_workload(key, pods.get(key, ()), objects, now) for key in {*pods, *objects.controllers}}


def _assess_workload(key: WorkloadKey, pods: Sequence[Pod], objects: ClusterObjects, now: float) -> AppReport:
    controller = objects.controllers.get(key)
    desired = controller.replicas if controller else _estimate_desired_pods(pods, objects)
    ready = sum(pod.trouble is None for pod in pods)
    report = AppReport(key.kind, f"{key.namespace}/{key.name}", AppState.UP, ready, desired)
    if not desired:
        return replace(report, state=AppState.STOPPED, diagnosis=explain_zero_pods(key, controller is not None))
    pods = _omit_replaced_pods(pods, desired)
    problems = _adjust_deadlines(_list_problems(key, controller, pods, objects), controller, pods)
    if not problems and ready >= desired:
        return report
    diagnosis = _choose_problem(problems, now) if problems else _explain_missing_pods(key, controller)
    if diagnosis.due_at > now:
        state = AppState.STARTING
    elif ready:
        state = AppState.DEGRADED
    else:
        state = AppState.DOWN
    return replace(report, state=state, diagnosis=replace(diagnosis, workload=str(key)))


def _estimate_desired_pods(pods: Sequence[Pod], objects: ClusterObjects) -> int:
    """Count the desired pods from the existing ones, because each operator reports that number differently."""
    live = sum(not _is_deleted(pod) for pod in pods)
    # Some operators replace a pod on a lost node only once it is gone.
    stuck = sum(_is_deleted(pod) and not objects.are_nodes_ready.get(pod.node, True) for pod in pods)
    return live or stuck


def _omit_replaced_pods(pods: Sequence[Pod], desired: int) -> Sequence[Pod]:
    """Omit the pods that are being deleted, even those on a lost node, once all of them have been replaced."""
    live = [pod for pod in pods if not _is_deleted(pod)]
    return live if len(live) >= desired else pods


def _list_problems(
    key: WorkloadKey, controller: Controller | None, pods: Sequence[Pod], objects: ClusterObjects
) -> list[Diagnosis]:
    """Return why each pod is not ready, and why further pods cannot be created."""
    problems = [diagnose_pod(pod, pod.trouble, objects) for pod in pods if pod.trouble]
    if controller and (failure := _find_creation_failure(key, controller, pods, objects)):
        problems.append(failure)
    return problems


def _adjust_deadlines(problems: list[Diagnosis], controller: Controller | None, pods: Sequence[Pod]) -> list[Diagnosis]:
    """Extend the deadlines while a pod is ready, and limit them during an outage."""
    if any(pod.trouble is None for pod in pods):
        # Visitors are served, so a slow start gets as much time as Kubernetes gives it.
        return [_extend_start(problem, controller) for problem in problems]
    if controller and controller.unavailable_since:
        allowance = max((pod.trouble.allowance for pod in pods if pod.trouble), default=0.0)
        return [_limit_start(problem, controller.unavailable_since, allowance) for problem in problems]
    return problems


def _choose_problem(problems: Sequence[Diagnosis], now: float) -> Diagnosis:
    """Prefer a problem that is past its deadline. A pod that is being deleted explains less than its replacement."""
    return min(problems, key=lambda item: (item.due_at > now, _rank(item), item.due_at, item.facts))


def explain_zero_pods(key: WorkloadKey, has_controller: bool) -> Diagnosis:
    """Return the diagnosis of a workload that is scaled to zero."""
    if not has_controller:
        fix = ""
    elif key.kind == "DaemonSet":
        fix = "Correct its nodeSelector or its tolerations."
    else:
        fix = f"Run `kubectl -n {key.namespace} scale {key.kind.lower()} {key.name} --replicas=1`."
    return Diagnosis(SCALED_TO_ZERO, (f"{key} is scaled to zero",), fix, due_at=inf)


def _explain_missing_pods(key: WorkloadKey, controller: Controller | None) -> Diagnosis:
    if controller is None or not (since := controller.unavailable_since or controller.incomplete_since):
        return Diagnosis(STARTING, (f"{key} is creating its pods",), due_at=inf)
    facts = tuple(filter(None, (f"{key} has too few pods", controller.obstacle)))
    fix = f"Run `kubectl -n {key.namespace} describe {key.kind.lower()} {key.name}`, and list its pods."
    return Diagnosis(
        STARTING, facts, fix, since, since + (FAILURE_SECONDS if controller.obstacle else PROGRESS_SECONDS)
    )


def _is_deleted(pod: Pod) -> bool:
    return pod.trouble is not None and pod.trouble.phase is PodPhase.TERMINATING


def _rank(diagnosis: Diagnosis) -> int:
    return {_TERMINATING: 2, STARTING: 1}.get(diagnosis.code, 0)


def _extend_start(problem: Diagnosis, controller: Controller | None) -> Diagnosis:
    if problem.code != PROBE_FAILED or (controller and controller.is_past_deadline):
        return problem
    return replace(problem, due_at=max(problem.due_at, problem.since + PROGRESS_SECONDS))


def _limit_start(problem: Diagnosis, unavailable_since: float, allowance: float) -> Diagnosis:
    """Count from the start of the outage, so that a replaced pod does not renew the deadline. A gated pod has none."""
    deadline = unavailable_since + PROGRESS_SECONDS + allowance
    if deadline < problem.due_at < inf:
        return replace(problem, since=unavailable_since, due_at=deadline)
    return problem


def _find_creation_failure(
    key: WorkloadKey, controller: Controller, pods: Sequence[Pod], objects: ClusterObjects
) -> Diagnosis | None:
    """Return why the API server rejects a workload's pods. Only a Deployment has that in its status."""
    reason, _, message = objects.events.get((key.kind, key.namespace, key.name), "").partition(": ")
    # A StatefulSet creates no pod while an earlier one starts, so its event can be outdated.
    is_waiting = len(pods) < controller.replicas and not any(pod.trouble for pod in pods)
    failure = controller.failure or (message if reason == "FailedCreate" and is_waiting else "")
    if not failure:
        return None
    fixes = {
        "exceeded quota": "Lower the pod's resources or the replicas, or raise the quota.",
        "failed quota": "Set the resource requests and limits that the namespace's quota requires.",
        "PodSecurity": "Change the pod's securityContext and volumes as the message describes.",
        "serviceaccount": "Create the ServiceAccount, or correct its name.",
        "webhook": "Repair or delete the admission webhook.",
    }
    fix = next((fix for text, fix in fixes.items() if text in failure), "Correct the pod template.")
    since = controller.failing_since or controller.created_at
    # The name of the rejected pod is random, and would change the text on each attempt.
    cause = failure.partition("is forbidden: ")[2] or failure
    cause += _name_quota_settings(cause)
    return Diagnosis("pod-rejected", (f"{key} cannot create a pod", cause), fix, since, since + FAILURE_SECONDS)


def _name_quota_settings(failure: str) -> str:
    """Return the tenant's settings that a quota rejection refers to, as a suffix, or ""."""
    match = _TENANT_QUOTA.search(failure)
    resources = re.findall(r"([^,=]+)=", match[1]) if match else []
    settings = dict.fromkeys(f"`{_QUOTA_SETTINGS.get(resource, 'pods')}`" for resource in resources)
    return f" (the tenant's {' and '.join(settings)} in the cluster spec)" if settings else ""
