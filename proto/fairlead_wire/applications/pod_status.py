"""Classifies why a pod is not ready, from the pod alone."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum

from fairlead_wire.applications.fields import Document, clean_text, find_condition, get_creation_time, get_time
from fairlead_wire.applications.node_state import Toleration, read_tolerations
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map, is_pod_ready

LIMIT_RANGER = "kubernetes.io/limit-ranger"
"""The annotation of a pod that lists the defaults from a LimitRange."""
MIN_CRASHES = 3
"""An application may exit once or twice while its database starts."""
SHORT_RUN_SECONDS = 600
"""The kubelet resets its backoff after a run of this length."""
MIN_STABLE_SECONDS = 60
"""Without a readiness probe, a crashing container is ready after each start."""
MIN_LOOP_BACKOFF_SECONDS = 20
"""The kubelet waits this long after the third exit in a row. The restart count also includes exits of long ago."""
_STOP_EXIT_CODES = (0, 137, 143)
"""The exit codes of a container that the kubelet has stopped."""
_PULL_FAILURES = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "ImageInspectError")
_CONFIG_FAILURES = ("CreateContainerConfigError", "CreateContainerError")
_START_FAILURES = ("StartError", "ContainerCannotRun")
_RESOLVE_ERROR = re.compile(r'failed to resolve (?:reference|image)(?: "[^"]*")?: ')
_START_ERROR = re.compile(
    "executable file not found|no such file or directory|permission denied|exec format error|not a directory"
    "|is a directory|read-only file system|operation not permitted"
)
"""The rest of a termination message can have secrets: the application's output, or its expanded command."""


class PodPhase(StrEnum):
    """The step at which a pod is stuck, or that it has not finished yet."""

    TERMINATING = "terminating"
    FAILED = "failed"
    GATED = "gated"
    UNSCHEDULED = "unscheduled"
    PULL_FAILED = "pull-failed"
    CONFIG_FAILED = "config-failed"
    CRASHING = "crashing"
    CREATING = "creating"
    INITIALIZING = "initializing"
    NOT_READY = "not-ready"


@dataclass(frozen=True, slots=True)
class PodTrouble:
    """The state of a pod that is not ready.

    `since` is a Unix time. `allowance` is the number of seconds that the pod's probes allow for its start. For a crash,
    `reason` and `exit_code` describe the last exit, and `is_running` is whether the container has started again.
    `init_container` is the running init container that the pod waits for. Only an unscheduled pod has `tolerations`
    and a `node_selector`. `has_default_limit` is whether the container's memory limit comes from a LimitRange.
    """

    phase: PodPhase
    since: float
    claims: tuple[str, ...] = ()
    has_sandbox: bool = False
    container: str = ""
    image: str = ""
    message: str = ""
    reason: str = ""
    exit_code: int = 0
    restarts: int = 0
    allowance: float = 0.0
    memory_limit: str = ""
    has_default_limit: bool = False
    probe: str = ""
    is_running: bool = False
    init_container: str = ""
    tolerations: tuple[Toleration, ...] = ()
    node_selector: tuple[tuple[str, str], ...] = ()


def read_trouble(pod: Document, now: float) -> PodTrouble | None:
    """Return why a pod cannot serve requests, or None if it can."""
    spec, status = pod["spec"], get_map(pod, "status")
    statuses = [*get_list(status, "initContainerStatuses"), *get_list(status, "containerStatuses")]
    is_deleted = "deletionTimestamp" in pod["metadata"]
    if is_pod_ready(pod) and not is_deleted and not any(_is_crashing(item, now) for item in statuses):
        return None
    since = get_time(find_condition(status, "Ready"), "lastTransitionTime") or get_creation_time(pod)
    claims = (get_field(volume, "persistentVolumeClaim", "claimName") for volume in get_list(spec, "volumes"))
    has_sandbox = find_condition(status, "PodReadyToStartContainers").get("status") == "True"
    trouble = PodTrouble(PodPhase.NOT_READY, since, tuple(map(clean_text, filter(None, claims))), has_sandbox)
    if is_deleted:
        return replace(trouble, phase=PodPhase.TERMINATING, since=get_time(pod, "metadata", "deletionTimestamp"))
    if status.get("phase") in ("Succeeded", "Failed"):
        return replace(trouble, phase=PodPhase.FAILED, message=clean_text(status.get("message")))
    if spec.get("schedulingGates"):
        return replace(trouble, phase=PodPhase.GATED, message=spec["schedulingGates"][0]["name"])
    if not spec.get("nodeName"):
        message = clean_text(find_condition(status, "PodScheduled").get("message", "").partition(" preemption:")[0])
        trouble = replace(trouble, phase=PodPhase.UNSCHEDULED, message=message, tolerations=read_tolerations(spec))
        return replace(trouble, node_selector=tuple(get_map(spec, "nodeSelector").items()))
    trouble = replace(trouble, init_container=_find_running_init_container(status))
    containers = {item["name"]: item for item in (*get_list(spec, "initContainers"), *get_list(spec, "containers"))}
    candidates = [_read_container(trouble, item, containers.get(item["name"], {}), now) for item in statuses]
    order = list(PodPhase)
    worst = min(filter(None, candidates), key=lambda item: order.index(item.phase), default=None)
    if worst is None:
        return replace(trouble, phase=PodPhase.NOT_READY if statuses else PodPhase.CREATING)
    return replace(worst, has_default_limit=_has_default_limit(pod, worst.container))


def _has_default_limit(pod: Document, container: str) -> bool:
    defaults = f"{get_field(pod, 'metadata', 'annotations', LIMIT_RANGER)};"
    return any(f"memory limit for {kind} {container};" in defaults for kind in ("container", "init container"))


def _find_running_init_container(pod_status: Document) -> str:
    """Return the name of the last init container that is running and not ready. Earlier ones are sidecars."""
    statuses = reversed(get_list(pod_status, "initContainerStatuses"))
    return next(
        (item["name"] for item in statuses if "running" in get_map(item, "state") and not item.get("ready")), ""
    )


def _is_crashing(status: Document, now: float) -> bool:
    """Return whether a container has exited repeatedly. A reboot also counts as a restart, with an unknown reason."""
    state = get_map(status, "state")
    if get_field(state, "waiting", "reason") in ("CrashLoopBackOff", "RunContainerError"):
        return True
    if "terminated" in state:  # An init container that has completed is ready.
        return not status.get("ready") and get_field(state, "terminated", "reason") != "Unknown"
    last = get_map(status, "lastState", "terminated")
    if not last or status.get("restartCount", 0) < MIN_CRASHES or last.get("reason") == "Unknown":
        return False
    started_at = get_time(state, "running", "startedAt") or now
    if not _was_short(last) or now - started_at >= MIN_STABLE_SECONDS:
        return False
    has_backed_off = started_at - get_time(last, "finishedAt") >= MIN_LOOP_BACKOFF_SECONDS
    # After a failed liveness probe, the kubelet can restart a container at once, even in a loop.
    was_stopped = last.get("exitCode") in _STOP_EXIT_CODES and last.get("reason") != "OOMKilled"
    return has_backed_off or was_stopped or "running" not in state


def _was_short(termination: Document) -> bool:
    ended_at = get_time(termination, "finishedAt")
    return ended_at - (get_time(termination, "startedAt") or ended_at) < SHORT_RUN_SECONDS


def _describe_start_error(termination: Document) -> str:
    if termination.get("reason") not in _START_FAILURES:
        return ""
    match = _START_ERROR.search(termination.get("message", ""))
    return match[0] if match else "the runtime has reported an error"


def _read_container(trouble: PodTrouble, status: Document, spec: Document, now: float) -> PodTrouble | None:
    """Return the pod's trouble with the details of one container, or None if that container is ready."""
    reason = get_field(status, "state", "waiting", "reason")
    trouble = replace(trouble, container=status["name"], image=clean_text(spec.get("image")))
    if reason in _PULL_FAILURES:
        return replace(trouble, phase=PodPhase.PULL_FAILED, reason=reason, message=_read_waiting_cause(status))
    if reason in _CONFIG_FAILURES:
        return replace(trouble, phase=PodPhase.CONFIG_FAILED, reason=reason, message=_read_waiting_cause(status))
    if _is_crashing(status, now):
        return _read_crash(trouble, status, spec)
    if status.get("ready"):
        return None
    if reason:
        return replace(trouble, phase=PodPhase.INITIALIZING if reason == "PodInitializing" else PodPhase.CREATING)
    return _read_failing_probe(trouble, status, spec)


def _read_waiting_cause(status: Document) -> str:
    """Return why a container cannot be created. The cause is at the end of a long chain of wrapped errors."""
    message = str(get_field(status, "state", "waiting", "message") or "")
    return clean_text(_RESOLVE_ERROR.split(message)[-1])


def _read_crash(trouble: PodTrouble, status: Document, spec: Document) -> PodTrouble:
    last = get_map(status, "state", "terminated") or get_map(status, "lastState", "terminated")
    return replace(
        trouble,
        phase=PodPhase.CRASHING,
        reason=last.get("reason", ""),
        message=_describe_start_error(last),
        exit_code=last.get("exitCode", 0),
        restarts=status.get("restartCount", 0) if _was_short(last) else 0,
        memory_limit=get_field(spec, "resources", "limits", "memory") or "",
        probe=_describe_probe(spec.get("livenessProbe") or spec.get("startupProbe")),
        is_running="running" in get_map(status, "state"),
    )


def _read_failing_probe(trouble: PodTrouble, status: Document, spec: Document) -> PodTrouble:
    probe = spec.get("readinessProbe") if status.get("started", True) else spec.get("startupProbe")
    started_at = get_time(status, "state", "running", "startedAt")
    if started_at < trouble.since - MIN_STABLE_SECONDS:  # It has been ready before.
        return replace(trouble, probe=_describe_probe(probe))
    # A restart must not renew the allowance, and a slow image pull must not use it up.
    delay = 0.0 if status.get("restartCount") else max(0.0, started_at - trouble.since)
    return replace(trouble, probe=_describe_probe(probe), allowance=delay + _compute_allowance(spec))


def _compute_allowance(container: Document) -> float:
    startup = get_map(container, "startupProbe")
    delays = (get_field(container, name, "initialDelaySeconds") or 0 for name in ("readinessProbe", "livenessProbe"))
    attempts = startup.get("failureThreshold", 0) * startup.get("periodSeconds", 0)
    return float(max(delays) + startup.get("initialDelaySeconds", 0) + attempts)


def _describe_probe(probe: Document | None) -> str:
    if http := get_map(probe, "httpGet"):
        return clean_text(f"GET {str(http.get('path', '/')).partition('?')[0]} on port {http.get('port')}")
    if port := get_field(probe, "tcpSocket", "port") or get_field(probe, "grpc", "port"):
        return f"port {port}"
    return "a command" if probe else ""
