"""Decides when a hung component is restarted.

A task's probe tests readiness, so it also fails without quorum or an API server. While it fails, the agent runs a
liveness probe, which tests only the process. Liveness probes are derived here, so they are not part of a task hash.
A ready API server is probed too: only /livez fails when its in-memory loopback certificate expires after three years.

A process is restarted after an unbroken series of failed liveness probes. The series ends with any sign of life, with
an inconclusive probe, and whenever something else explains the failure. A process therefore gets the full time to
recover after such a cause has ended. Repeated restarts of one container back off.

Nothing is journaled. A new agent treats every unresponsive process as starting, which has the longer limit.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_agent.machine.health import FAILURE_THRESHOLD, is_component_healthy, select_probe
from fairlead_agent.machine.inputs import describe_missing_fallback_file, describe_missing_input
from fairlead_agent.machine.instructions import Instruction, RunLivenessProbe
from fairlead_agent.machine.outcomes import LivenessResult, LivenessVerdict
from fairlead_agent.machine.restart_requests import Process, record_restart_request
from fairlead_agent.machine.restore.stopping import APISERVER, ETCD
from fairlead_agent.machine.task_phase import TaskPhase, get_task_phase
from fairlead_agent.machine.view import ContainerHealth, Liveness, LivenessRestarts, Moment, View
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.task import Probe, ProbeKind, TaskSpec

INITIAL_DELAY_SECONDS = 60.0
INTERVAL_SECONDS = 10.0
READY_INTERVAL_SECONDS = 60.0
HUNG_AFTER_SECONDS = 180.0
SLOW_HUNG_AFTER_SECONDS = 900.0
"""The limit for a process that is starting, and on an overloaded node."""
MAX_GAP_SECONDS = 60.0
"""A longer time between two results ends a series. The whole server may have been suspended."""
MIN_BACKOFF_SECONDS = 600.0
MAX_BACKOFF_SECONDS = 4 * 3600.0
BACKOFF_RESET_SECONDS = 24 * 3600.0
WARNING_SECONDS = 3600.0
"""How long a restart is reported after the component has recovered."""
KUBELET_HEALTH_PORT = 10248

_LIVENESS_PATHS = {
    ETCD: "/livez",  # a serializable read, which needs no quorum
    APISERVER: "/livez?exclude=etcd",  # a restart cannot restore quorum
    "kube-controller-manager": "/healthz",
    "kube-scheduler": "/livez",
    "kubelet": "/healthz",
}
"""Endpoints whose errors are the process's own. For all other components, only a missing response counts."""
_DEPENDENCIES = {APISERVER: ETCD, "kube-controller-manager": APISERVER, "kube-scheduler": APISERVER}
"""These components open their port, and then wait for their dependency before they respond."""
_API_PROXY = "api-proxy"


def derive_liveness_probe(component: str, readiness: Probe) -> Probe | None:
    """Return the probe that tests only a component's process, or None if there is no such probe."""
    if component == "keepalived" or readiness.kind is ProbeKind.UNSPECIFIED:
        return None  # keepalived has no port, and its readiness probe tests an API server
    path = _LIVENESS_PATHS.get(component, readiness.path)
    if readiness.kind is ProbeKind.NODE_READY:
        return Probe(ProbeKind.HTTP, "127.0.0.1", KUBELET_HEALTH_PORT, path)
    return Probe(readiness.kind, readiness.host, readiness.port, path)


def plan_liveness_probes(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield the liveness probes that are due. They need no timer, because readiness probes wake the loop."""
    for task in view.assignment.tasks:
        container = view.get_current_container(task.component)
        if container is None or not _needs_liveness_probe(view, container):
            continue
        health = view.health[container.id]
        is_failing = health.misses or health.liveness.failing_since is not None
        interval = INTERVAL_SECONDS if is_failing else READY_INTERVAL_SECONDS
        due = max(health.since + INITIAL_DELAY_SECONDS, health.liveness.checked_at + interval)
        if now.monotonic < due or not view.is_lane_free(f"liveness/{task.component}", now):
            continue
        probe = derive_liveness_probe(task.component, select_probe(view, task, container))
        if probe is not None and _can_restart(view, task, container):
            yield RunLivenessProbe(task.component, container.id, health.since, probe)


def record_liveness(view: View, instruction: RunLivenessProbe, result: LivenessResult, now: Moment) -> View:
    """Apply the result of a liveness probe, and request a restart if the process has hung for long enough."""
    process = Process(instruction.container_id, instruction.since)
    task = view.assignment.find_task(instruction.component)
    container = view.get_current_container(instruction.component)
    if task is None or container is None or container.id != process.container_id or not process.is_running(view):
        return view
    health = view.health[container.id]
    has_passed = health.liveness.has_passed or result.verdict is LivenessVerdict.ALIVE
    liveness = Liveness(now.monotonic, has_passed)
    if _is_failure(view, container, result) and _can_restart(view, task, container):
        if excuse := _find_excuse(view, container, result, now):
            liveness = replace(liveness, excuse=excuse)
        else:
            liveness = _extend_series(container, health, result, now)
    view = replace(view, health={**view.health, container.id: replace(health, liveness=liveness)})
    if not _is_restart_due(view, container, now):
        return view
    return record_restart_request(_record_restart(view, container, result.message, now), now, process)


def is_ready_but_hung(view: View, container: Container, now: Moment) -> bool:
    """Return whether several liveness probes in a row have found a fault that the readiness probe cannot detect."""
    health = view.health[container.id]
    series = health.liveness
    if not series.overrides_readiness or series.failing_since == series.checked_at:
        return False
    return _needs_liveness_probe(view, container) and _is_result_current(health, now)


def describe_hang(view: View, container: Container, now: Moment) -> str:
    """Return what the agent does about a container's failing liveness probe, or "" if the probe is not failing."""
    if not _needs_liveness_probe(view, container):
        return ""
    health = view.health[container.id]
    if not _is_result_current(health, now):
        return ""
    if health.liveness.excuse:
        return f"the liveness probe fails, but the agent does not restart the container while {health.liveness.excuse}"
    if health.liveness.failing_since is None:
        return ""
    if _is_backing_off(view, container, now):
        minutes = compute_restart_backoff(view.liveness_restarts[container.id].recent) / 60
        return f"the liveness probe fails again, and the agent waits {minutes:.0f} minutes between restarts"
    minutes = _get_limit_seconds(health) / 60
    return f"the liveness probe fails, and the agent restarts the container if that lasts {minutes:.0f} minutes"


def describe_recent_restart(view: View, container: Container, now: Moment) -> str:
    """Return a message if the container was restarted within the last hour because it hung, or else ""."""
    restarts = view.liveness_restarts.get(container.id)
    if restarts is None or now.monotonic - restarts.at >= WARNING_SECONDS:
        return ""
    times = "once" if restarts.recent == 1 else f"{restarts.recent} times"
    return f"restarted {times} after failed liveness probes: {restarts.message}"


def count_restarts(view: View, container: Container) -> int:
    """Return a container's restarts after exits and hangs. Docker counts only the former."""
    restarts = view.liveness_restarts.get(container.id)
    return container.restarts + (restarts.total if restarts else 0)


def compute_restart_backoff(recent_restarts: int) -> float:
    """Return the minimum seconds between a hung container's latest restart and its next."""
    return min(MAX_BACKOFF_SECONDS, MIN_BACKOFF_SECONDS * 2.0 ** min(recent_restarts - 1, 10))


def _needs_liveness_probe(view: View, container: Container) -> bool:
    """Return whether the container runs, and readiness probes do not prove that it is alive."""
    if container.status is not ContainerStatus.RUNNING:
        return False
    if container.component == APISERVER:
        return True
    # The kernel completes the TCP probe of a hung api-proxy. The kubelet's probe goes through the proxy.
    probed = view.get_current_container("kubelet") if container.component == _API_PROXY else container
    return probed is not None and view.health[probed.id].misses >= FAILURE_THRESHOLD


def _can_restart(view: View, task: TaskSpec, container: Container) -> bool:
    """Return whether the container could start again now. During a replacement, its start timeout applies instead."""
    lane = f"task/{task.component}"
    is_changing = lane in view.in_flight or view.health[container.id].needs_restart
    if is_changing or lane in view.refusals or view.is_halted(task.component):
        return False
    phase = get_task_phase(view, task)
    if phase is TaskPhase.OUTDATED:
        fallback = view.persistent.fallbacks.get(task.component)
        is_known = fallback is not None and fallback.hash == container.hash
        return is_known and not describe_missing_fallback_file(view, fallback)
    return phase is TaskPhase.CURRENT and not describe_missing_input(view, task)


def _is_failure(view: View, container: Container, result: LivenessResult) -> bool:
    """Return whether a result counts against the process. Errors are normal until the process has been ready."""
    if not _needs_liveness_probe(view, container):
        return False
    if result.verdict is LivenessVerdict.ERROR:
        health = view.health[container.id]
        may_have_been_ready = health.ready_at >= health.since or (health.adopted and health.responded)
        return container.component in _LIVENESS_PATHS and may_have_been_ready
    return result.verdict is LivenessVerdict.SILENT


def _find_excuse(view: View, container: Container, result: LivenessResult, now: Moment) -> str:
    """Return a cause of the failure that a restart would not fix, or ""."""
    if not view.docker_up or view.count_failures("containers"):
        return "Docker is unavailable"
    if view.is_restoring and container.component in (ETCD, APISERVER):
        return "a restore is running"
    if result.is_defragmenting:
        return "etcd is defragmenting its database"
    if result.is_overloaded and _count_recent_restarts(view, container, now):
        return "the node is overloaded"
    dependency = _DEPENDENCIES.get(container.component)
    may_be_waiting = result.verdict is LivenessVerdict.ERROR or not _has_started(view.health[container.id])
    if dependency and may_be_waiting and not is_component_healthy(view, dependency, now):
        return f"{dependency} is unhealthy"
    return ""


def _extend_series(container: Container, health: ContainerHealth, result: LivenessResult, now: Moment) -> Liveness:
    """Return a process's liveness after one more failure, which continues a series or starts one."""
    series = health.liveness
    if series.failing_since is None or not _is_result_current(health, now):
        series = Liveness(has_passed=series.has_passed, failing_since=now.monotonic)
    is_apiserver_error = container.component == APISERVER and result.verdict is LivenessVerdict.ERROR
    return replace(
        series,
        checked_at=now.monotonic,
        overrides_readiness=is_apiserver_error or container.component == _API_PROXY,
        was_overloaded=series.was_overloaded or result.is_overloaded,
    )


def _is_result_current(health: ContainerHealth, now: Moment) -> bool:
    """Return whether the latest liveness result is recent, and no readiness probe has disproved it."""
    has_recovered = not health.liveness.overrides_readiness and health.ready_at > health.liveness.checked_at
    return not has_recovered and now.monotonic - health.liveness.checked_at <= MAX_GAP_SECONDS


def _has_started(health: ContainerHealth) -> bool:
    """Return whether the process has completed its startup, as a Kubernetes startup probe would."""
    return health.ready_at >= health.since or health.liveness.has_passed


def _get_limit_seconds(health: ContainerHealth) -> float:
    may_be_slow = health.liveness.was_overloaded or not _has_started(health)
    return SLOW_HUNG_AFTER_SECONDS if may_be_slow else HUNG_AFTER_SECONDS


def _is_restart_due(view: View, container: Container, now: Moment) -> bool:
    health = view.health[container.id]
    if health.liveness.failing_since is None or _is_backing_off(view, container, now):
        return False
    return now.monotonic - health.liveness.failing_since >= _get_limit_seconds(health)


def _is_backing_off(view: View, container: Container, now: Moment) -> bool:
    restarts = view.liveness_restarts.get(container.id)
    return restarts is not None and now.monotonic < restarts.at + compute_restart_backoff(restarts.recent)


def _count_recent_restarts(view: View, container: Container, now: Moment) -> int:
    restarts = view.liveness_restarts.get(container.id)
    return restarts.recent if restarts and now.monotonic - restarts.at < BACKOFF_RESET_SECONDS else 0


def _record_restart(view: View, container: Container, message: str, now: Moment) -> View:
    """Add a restart to the container's history."""
    earlier = view.liveness_restarts.get(container.id)
    total = earlier.total + 1 if earlier else 1
    restarts = LivenessRestarts(total, _count_recent_restarts(view, container, now) + 1, now.monotonic, message)
    return replace(view, liveness_restarts={**view.liveness_restarts, container.id: restarts})
