"""Schedules readiness probes and interprets their results. Only `liveness` restarts an unhealthy container.

A probe that times out proves less than one that is refused, because the component may only be slow. It is repeated at
once with a longer timeout, which an overloaded server uses for every probe. A component that responds within that time
stays healthy. Otherwise it is unhealthy at once, so that a frozen etcd member does not count toward quorum for long.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from math import inf

from fairlead_agent.machine.exit_reason import is_transient
from fairlead_agent.machine.inputs import list_pending_images
from fairlead_agent.machine.instructions import (
    PROBE_TIMEOUT_SECONDS,
    SLOW_PROBE_TIMEOUT_SECONDS,
    Instruction,
    ReadLogs,
    RunProbe,
)
from fairlead_agent.machine.outcomes import ProbeResult
from fairlead_agent.machine.task_phase import TaskPhase, get_task_phase
from fairlead_agent.machine.view import ContainerHealth, Liveness, Moment, View
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.task import Probe, ProbeKind, TaskKind, TaskSpec

# Pairs of container age and probe interval in seconds. A starting container is probed often, a stuck one rarely.
_STARTUP_INTERVALS: tuple[tuple[float, float], ...] = ((3.0, 0.1), (20.0, 0.2), (60.0, 0.5))
_SLOW_START_INTERVAL_SECONDS = 2.0
HEALTHY_INTERVAL_SECONDS = 5.0
UNHEALTHY_INTERVAL_SECONDS = 1.0
FAILURE_THRESHOLD = 3
# A component without a probe counts as healthy when it has run for this long.
SETTLE_SECONDS = 1.0
# A component that was never healthy cannot start if it exits this many times in a row for the same reason.
_CRASH_THRESHOLD = 3
# Exit codes of a process that was killed from outside: SIGKILL (including the OOM killer) and SIGTERM.
_KILLED_EXIT_CODES = (137, 143)


def create_health(now: Moment, adopted: bool = False) -> ContainerHealth:
    """Return the initial health probe record of a container that was just started or first seen."""
    return ContainerHealth(now.monotonic, now.monotonic, now.monotonic, adopted=adopted)


def reset_after_restart(health: ContainerHealth, now: Moment) -> ContainerHealth:
    """Return a container's health after Docker restarted it. Whether it was ever healthy is preserved."""
    return replace(
        health,
        since=now.monotonic,
        due=now.monotonic,
        healthy=False,
        responded=False,
        adopted=False,
        misses=0,
        timeouts=0,
        node_uid="",
        needs_restart=False,
        ready_at=-inf,
        liveness=Liveness(),
    )


def apply_probe_result(health: ContainerHealth, result: ProbeResult, now: Moment, seconds: float) -> ContainerHealth:
    """Return a container's health after one more probe, whose timeout was `seconds`.

    It is healthy after one success. It is unhealthy after three consecutive failures, or after the longer timeout.
    """
    if result.healthy:
        due = now.compute_next_tick(HEALTHY_INTERVAL_SECONDS)
        return replace(
            health,
            due=due,
            healthy=True,
            confirmed=True,
            probed=True,
            responded=True,
            misses=0,
            timeouts=0,
            message="",
            ready_at=now.monotonic,
        )
    timeouts = health.timeouts + 1 if result.timed_out else 0
    is_frozen = result.timed_out and seconds >= SLOW_PROBE_TIMEOUT_SECONDS
    misses = health.misses + (FAILURE_THRESHOLD if is_frozen else 1)
    healthy = health.healthy and misses < FAILURE_THRESHOLD
    return replace(
        health,
        due=now.monotonic + (0.0 if timeouts == 1 else _get_probe_interval(health, now)),
        healthy=healthy,
        probed=True,
        responded=health.responded or result.responded,
        misses=misses,
        timeouts=timeouts,
        message=result.message,
    )


def is_healthy(view: View, probe: Probe, container: Container, now: Moment) -> bool:
    """Return whether the container is running and passes its probe. Without a probe, it only has to stay up."""
    health = view.health.get(container.id)
    if health is None or container.status is not ContainerStatus.RUNNING:
        return False
    if probe.kind is ProbeKind.UNSPECIFIED:
        return health.adopted or now.monotonic - health.since >= SETTLE_SECONDS
    return health.healthy


def is_component_healthy(view: View, component: str, now: Moment) -> bool:
    """Return whether any version of the component is running and healthy on this node."""
    task = view.assignment.find_task(component)
    container = view.get_current_container(component)
    if task is None or container is None or view.is_halted(component):
        return False
    return is_healthy(view, select_probe(view, task, container), container, now)


def is_overdue(view: View, task: TaskSpec, container: Container, now: Moment) -> bool:
    """Return whether the container failed to become healthy within its start timeout."""
    health = view.health.get(container.id)
    if health is None or health.confirmed:
        return False
    return now.monotonic >= compute_start_deadline(view, task, health)


def compute_start_deadline(view: View, task: TaskSpec, health: ContainerHealth) -> float:
    """Return the monotonic time at which the container's start timeout expires.

    A new revision restarts the timeout. That revision may fix what the container is waiting for, and a failure would be
    blamed on it. Pulling another component's image also restarts the timeout, except during a replacement, when the
    working container is down. No timeout expires while the component or the API server is stopped on request.
    """
    if view.is_halted(task.component) or view.is_stopped("kube-apiserver"):
        return inf
    started_at = max(health.first_seen, view.assigned_at)
    if view.get_previous_container(task.component) is None:
        started_at = inf if list_pending_images(view) else max(started_at, view.fetched_at)
    return view.compute_deadline(started_at, task.probe.start_timeout_ms / 1000)


def is_unable_to_start(view: View, container: Container) -> bool:
    """Return whether the container keeps exiting for the same permanent reason, such as a bad configuration.

    A container that exits while waiting for other components does not count. The start timeout covers that case.
    """
    health = view.health.get(container.id)
    exit_reason = view.exit_reasons.get(container.id)
    if (
        health is None
        or health.confirmed
        or health.exit_code in _KILLED_EXIT_CODES
        or exit_reason is None
        or not exit_reason.text
    ):
        return False
    return exit_reason.occurrences >= _CRASH_THRESHOLD and not is_transient(exit_reason.text)


def select_probe(view: View, task: TaskSpec, container: Container) -> Probe:
    """Return the health probe that applies to a component's container.

    An outdated container uses the probe of its own task, if that is known.
    """
    fallback = view.persistent.fallbacks.get(task.component)
    if fallback is not None and fallback.hash == container.hash != view.get_task_hash(task):
        return fallback.task.probe
    return task.probe


def plan_probes(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield an instruction for each running container whose health probe is due."""
    for task in view.assignment.tasks:
        container = view.get_current_container(task.component)
        health = view.health.get(container.id) if container is not None else None
        if container is None or health is None or health.due > now.monotonic:
            continue
        if (
            task.kind is TaskKind.JOB
            or view.is_halted(task.component)
            or get_task_phase(view, task) is TaskPhase.FOREIGN
        ):
            continue
        probe = select_probe(view, task, container)
        running = container.status is ContainerStatus.RUNNING and probe.kind is not ProbeKind.UNSPECIFIED
        if running and view.is_lane_free(f"probe/{task.component}", now):
            may_be_slow = health.timeouts > 0 or view.is_overloaded(now)
            seconds = SLOW_PROBE_TIMEOUT_SECONDS if may_be_slow else PROBE_TIMEOUT_SECONDS
            yield RunProbe(task.component, container.id, probe, seconds)


def plan_log_reads(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield an instruction to read the log of each container that crashes or does not become healthy."""
    for task in view.assignment.tasks:
        container = view.get_current_container(task.component)
        failing = container is not None and view.docker_up and is_failing(view, task, container, now)
        if failing and container is not None and _needs_log_read(view, container, now):
            yield ReadLogs(task.component, container.id, container.restarts)


def is_failing(view: View, task: TaskSpec, container: Container, now: Moment) -> bool:
    """Return whether the task's container is a failed job, or is unhealthy after a restart or its start timeout."""
    if container.hash != view.get_task_hash(task) or view.is_halted(task.component):
        return False
    if task.kind is TaskKind.JOB:
        return container.status is ContainerStatus.EXITED and container.exit_code != 0
    if is_healthy(view, task.probe, container, now):
        return False
    return container.restarts > 0 or is_overdue(view, task, container, now)


def _needs_log_read(view: View, container: Container, now: Moment) -> bool:
    """Return whether a container's log should be read now, because it has not been read since its last exit.

    One read per exit is enough, and Docker waits longer before each restart.
    """
    exit_reason = view.exit_reasons.get(container.id)
    is_outdated = exit_reason is None or exit_reason.restarts != container.restarts
    return is_outdated and view.is_lane_free(f"logs/{container.component}", now)


def _get_probe_interval(health: ContainerHealth, now: Moment) -> float:
    """Return the seconds until the next probe after a failed one."""
    if health.healthy:
        return HEALTHY_INTERVAL_SECONDS
    if health.confirmed and health.misses >= FAILURE_THRESHOLD:
        return UNHEALTHY_INTERVAL_SECONDS
    age = now.monotonic - health.since
    return next((seconds for limit, seconds in _STARTUP_INTERVALS if age < limit), _SLOW_START_INTERVAL_SECONDS)
