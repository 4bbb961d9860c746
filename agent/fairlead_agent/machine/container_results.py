"""Updates the view after containers were listed or an instruction acted on a container."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from fairlead_agent.machine.copies import copy_view
from fairlead_agent.machine.exit_reason import extract_exit_reason, is_same_reason
from fairlead_agent.machine.health import SETTLE_SECONDS, apply_probe_result, create_health, reset_after_restart
from fairlead_agent.machine.instructions import (
    DiscardContainer,
    LaunchContainer,
    ReadLogs,
    RestoreContainer,
    RetireContainer,
    RunProbe,
    SignalContainer,
    StartContainer,
)
from fairlead_agent.machine.outcomes import Failed, FailureKind, ProbeResult
from fairlead_agent.machine.registration import record_node_status
from fairlead_agent.machine.stale_config import record_stale_containers
from fairlead_agent.machine.task_phase import TaskPhase, get_task_phase
from fairlead_agent.machine.view import Backoff, ContainerHealth, ExitReason, FailedReplacement, Moment, View
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.task import TaskKind, TaskSpec

_MIN_START_BACKOFF_SECONDS = 0.5
_MAX_START_BACKOFF_SECONDS = 30.0
# How often Docker may fail to start a replacement before the old container is restored, and the backoff before the
# replacement is retried. The old container runs during that backoff.
_MAX_START_ATTEMPTS = 3
_MIN_RETRY_SECONDS = 15.0
_MAX_RETRY_SECONDS = 1800.0


def record_listing(view: View, sequence: int, containers: Iterable[Container], now: Moment) -> View:
    """Update the containers and their health in the agent's view of its node from Docker's container list.

    `sequence` is the number of instructions that had completed when the listing started. The listing is ignored for
    components that have changed since.
    """
    fresh = {item.name: item for item in containers if not _has_changed_since(view, item.component, sequence)}
    retained = {
        name: item for name, item in view.containers.items() if _has_changed_since(view, item.component, sequence)
    }
    merged = {**fresh, **retained}
    previous_by_id = {item.id: item for item in view.containers.values()}
    health = {item.id: _update_health(view, previous_by_id.get(item.id), item, now) for item in merged.values()}
    exit_reasons = {key: value for key, value in view.exit_reasons.items() if key in health}
    restarts = {key: value for key, value in view.liveness_restarts.items() if key in health}
    signalled = {key: value for key, value in view.persistent.signalled.items() if key in health}
    view = replace(view, containers=merged, health=health, exit_reasons=exit_reasons, docker_up=True, listed=True)
    view = replace(
        view,
        liveness_restarts=restarts,
        uncertain=frozenset(item for item in view.uncertain if _has_changed_since(view, item, sequence)),
    )
    return record_stale_containers(
        _expire_transient_failures(_record_finished_jobs(_store_fingerprints(view, signalled)), now)
    )


def record_launch(view: View, instruction: LaunchContainer, container_id: str, now: Moment) -> View:
    """Add a container that was just created and started to the agent's view of its node."""
    task = instruction.task
    container = Container(
        container_id,
        task.container_name,
        instruction.cluster,
        task.component,
        task.hash,
        task.image,
        ContainerStatus.RUNNING,
    )
    return _mark_running(view, container, instruction.fingerprint, now)


def record_start(view: View, instruction: StartContainer, value: object, now: Moment) -> View:
    """Mark an existing container as running in the agent's view of its node after it was started or restarted."""
    container = _find_container(view, instruction.container_id)
    return view if container is None else _mark_running(view, container, instruction.fingerprint, now)


def record_retirement(view: View, instruction: RetireContainer, value: object, now: Moment) -> View:
    """Record that an old container was stopped and renamed to make way for its replacement."""
    container = _find_container(view, instruction.container_id)
    if container is None:
        return view
    retired_container = replace(container, name=instruction.name, status=ContainerStatus.EXITED)
    return _put_container(_drop_container(view, container.id), retired_container)


def record_restore(view: View, instruction: RestoreContainer, value: object, now: Moment) -> View:
    """Record that a rollback gave an old container its name back and started it."""
    container = _find_container(view, instruction.container_id)
    if container is None:
        return view
    restored_container = replace(container, name=instruction.name)
    fingerprint = view.persistent.signalled.get(container.id, "")
    return _mark_running(_drop_container(view, container.id), restored_container, fingerprint, now)


def record_discard(view: View, instruction: DiscardContainer, value: object, now: Moment) -> View:
    """Drop a container that was just stopped and removed from the agent's view of its node."""
    return _drop_container(view, instruction.container_id)


def record_signal(view: View, instruction: SignalContainer, value: object, now: Moment) -> View:
    """Record which version of its reloadable files a container was just signaled to reload."""
    return _store_fingerprints(view, {**view.persistent.signalled, instruction.container_id: instruction.fingerprint})


def record_probe(view: View, instruction: RunProbe, value: ProbeResult, now: Moment) -> View:
    """Apply a health probe's result to the container's health in the agent's view of its node."""
    health = view.health.get(instruction.container_id)
    if health is None:
        return view
    health = apply_probe_result(health, value, now, instruction.seconds)
    view = copy_view(view, health={**view.health, instruction.container_id: health})
    if value.node is not None:
        view = record_node_status(view, value.node)
    return _reset_start_backoff(view, instruction.component) if value.healthy else view


def record_exit_reason(view: View, instruction: ReadLogs, value: object, now: Moment) -> View:
    """Store the log line that explains why a container exited in the agent's view of its node."""
    previous = view.exit_reasons.get(instruction.container_id)
    line = extract_exit_reason(str(value))
    is_repeated = (
        previous is not None and previous.restarts <= instruction.restarts and is_same_reason(previous.text, line)
    )
    exit_reason = ExitReason(
        instruction.restarts, line, previous.first_restart if previous and is_repeated else instruction.restarts
    )
    return replace(view, exit_reasons={**view.exit_reasons, instruction.container_id: exit_reason})


def record_failed_replacement(view: View, component: str, hash_: str, reason: str, logs: str) -> View:
    """Mark a replacement as failed, so that it is rolled back.

    The error from `logs` is appended to `reason`.
    """
    message = ": ".join(filter(None, (reason, extract_exit_reason(logs))))
    return _store_failure(view, component, FailedReplacement(hash_, view.assignment.revision, message))


def record_start_failure(view: View, task: TaskSpec, outcome: Failed, now: Moment) -> View:
    """Mark a container update as failed if Docker rejected the new container or repeatedly failed to start it.

    A rejected replacement is abandoned at once, because the old container is down in the meantime. If Docker itself
    failed, a retry may succeed. After a few failed retries, the old container is restored before the next attempt.
    """
    is_replacing = get_task_phase(view, task) in (TaskPhase.RETIRED_ONLY, TaskPhase.CONFIRMING)
    if not is_replacing or view.hashes.get(task.component) != task.hash:
        return view
    is_transient = outcome.kind is not FailureKind.REFUSED
    if is_transient and view.count_failures(f"task/{task.component}") < _MAX_START_ATTEMPTS:
        return view
    key = f"again/{task.component}"
    failures = view.count_failures(key) + 1
    backoff = min(_MAX_RETRY_SECONDS, _MIN_RETRY_SECONDS * 2 ** min(failures - 1, 10))
    view = replace(view, backoffs={**view.backoffs, key: Backoff(failures, now.monotonic + backoff)})
    failure = FailedReplacement(task.hash, view.assignment.revision, outcome.message, is_transient)
    return _store_failure(view, task.component, failure)


def _store_failure(view: View, component: str, failure: FailedReplacement) -> View:
    """Persist that a container update failed, unless a different task was assigned to the component since."""
    if view.hashes.get(component) != failure.hash:  # a different task is assigned by now
        return view
    return replace(view, persistent=replace(view.persistent, failed={**view.persistent.failed, component: failure}))


def _expire_transient_failures(view: View, now: Moment) -> View:
    """Forget replacements that Docker failed to start once their backoff has expired, so that they are retried."""
    failed = {
        component: failure
        for component, failure in view.persistent.failed.items()
        if not failure.transient or not view.has_backoff_expired(f"again/{component}", now)
    }
    return (
        view if failed == view.persistent.failed else replace(view, persistent=replace(view.persistent, failed=failed))
    )


def _has_changed_since(view: View, component: str, sequence: int) -> bool:
    """Return whether the agent is changing a component's containers, or has done so since a Docker listing began.

    `sequence` is the number of instructions that had completed when the listing began.
    """
    return f"task/{component}" in view.in_flight or view.last_changed.get(component, 0) > sequence


def _update_health(view: View, previous: Container | None, container: Container, now: Moment) -> ContainerHealth:
    """Return a container's health record, updated for an exit or restart that Docker's container list shows."""
    health = view.health.get(container.id)
    if health is None:
        return create_health(now, adopted=not view.listed)
    if not view.docker_up and not health.confirmed:
        # no container can become healthy while Docker is down
        health = replace(health, first_seen=now.monotonic)
    if container.status is not ContainerStatus.RUNNING:
        return replace(health, healthy=False, adopted=False, misses=0, exit_code=container.exit_code)
    if previous is not None and _was_restarted(previous, container):
        return reset_after_restart(health, now)
    if now.monotonic - health.since >= SETTLE_SECONDS and _has_no_probe(view, container):
        return replace(health, confirmed=True)
    return health


def _was_restarted(previous: Container, container: Container) -> bool:
    """Return whether a running container was started again since Docker's previous container listing."""
    if previous.status is not ContainerStatus.RUNNING:
        return True
    # The start time of a container that the agent started is unknown until the next listing.
    return previous.started_ms != 0 and previous.started_ms != container.started_ms


def _has_no_probe(view: View, container: Container) -> bool:
    """Return whether the container's component is assigned without a health probe."""
    task = view.assignment.find_task(container.component)
    return task is not None and task.probe.kind.value == "unspecified"


def _mark_running(view: View, container: Container, fingerprint: str, now: Moment) -> View:
    """Record that the agent started a container: reset its health and extend the backoff for the next start."""
    view = _put_container(view, replace(container, status=ContainerStatus.RUNNING, started_ms=0))
    view = replace(view, health={**view.health, container.id: create_health(now)})
    if container.id in view.persistent.misled:
        remaining = {id: start for id, start in view.persistent.misled.items() if id != container.id}
        view = replace(view, persistent=replace(view.persistent, misled=remaining))
    view = _clear_halt(view, container)
    if fingerprint:
        view = _store_fingerprints(view, {**view.persistent.signalled, container.id: fingerprint})
    key = f"start/{container.component}"
    failures = view.count_failures(key) + 1
    backoff = min(_MAX_START_BACKOFF_SECONDS, _MIN_START_BACKOFF_SECONDS * 2 ** min(failures - 1, 10))
    return replace(view, backoffs={**view.backoffs, key: Backoff(failures, now.monotonic + backoff)})


def _clear_halt(view: View, container: Container) -> View:
    """Record that a container runs with its regular restart policy. Its component may have to stop again."""
    if not view.is_halted(container.component):
        return view
    view = replace(view, stopped_ids=view.stopped_ids - {container.id})
    if view.is_stopped(container.component):
        return view
    return replace(view, persistent=replace(view.persistent, halted=view.persistent.halted - {container.component}))


def _reset_start_backoff(view: View, component: str) -> View:
    """Forget the delay before the agent may start this component's container again."""
    backoffs = {key: item for key, item in view.backoffs.items() if key != f"start/{component}"}
    return replace(view, backoffs=backoffs)


def _record_finished_jobs(view: View) -> View:
    """Store the task hashes of one-off jobs that exited successfully in the agent's persistent state."""
    finished: dict[str, str] = dict(view.persistent.finished)
    for task in view.assignment.tasks:
        container = view.get_current_container(task.component)
        if task.kind is TaskKind.JOB and container is not None and _has_exited_successfully(container):
            finished[task.component] = container.hash
    if finished == view.persistent.finished:
        return view
    return replace(view, persistent=replace(view.persistent, finished=finished))


def _has_exited_successfully(container: Container) -> bool:
    return container.status is ContainerStatus.EXITED and container.exit_code == 0


def _store_fingerprints(view: View, signalled: Mapping[str, str]) -> View:
    """Store the hash of the reloadable files that each container has loaded in the agent's persistent state."""
    if signalled == view.persistent.signalled:
        return view
    return replace(view, persistent=replace(view.persistent, signalled=signalled))


def _find_container(view: View, container_id: str) -> Container | None:
    return next((item for item in view.containers.values() if item.id == container_id), None)


def _put_container(view: View, container: Container) -> View:
    """Return the agent's view of its node with the container added or replaced under its name."""
    return replace(view, containers={**view.containers, container.name: container})


def _drop_container(view: View, container_id: str) -> View:
    """Return the agent's view of its node without the container that has this ID."""
    remaining = {name: item for name, item in view.containers.items() if item.id != container_id}
    return replace(view, containers=remaining)
