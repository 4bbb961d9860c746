"""Converts the view to observations for the controller, one per subject.

Every call returns all observations. The `Reporter` filters out the unchanged ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from math import inf

from fairlead_agent.machine.connectivity import observe_checks
from fairlead_agent.machine.health import (
    is_component_healthy,
    is_failing,
    is_healthy,
    is_overdue,
    is_unable_to_start,
    select_probe,
)
from fairlead_agent.machine.inputs import (
    PULL_FAILURE_THRESHOLD,
    describe_missing_input,
    find_clock_skew,
    get_desired_certificates,
    get_desired_files,
    is_certificate_current,
    is_file_current,
)
from fairlead_agent.machine.instructions import get_certificate_lane
from fairlead_agent.machine.liveness import count_restarts, describe_hang, describe_recent_restart, is_ready_but_hung
from fairlead_agent.machine.removals import describe_removal_blocker, is_removal_done, list_containers_to_remove
from fairlead_agent.machine.restore.actions import describe_data_blocker, observe_actions
from fairlead_agent.machine.restore.stopping import APISERVER, ETCD, has_stopped
from fairlead_agent.machine.start_order import describe_start_blocker
from fairlead_agent.machine.task_phase import TaskPhase, get_task_phase, is_job_finished
from fairlead_agent.machine.view import ContainerHealth, Moment, ObjectState, View, is_up
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.assignment import (
    DOCKER_UNREACHABLE_MESSAGE,
    CertificateSpec,
    FileSpec,
    ObjectSpec,
    Observation,
    ObservationReason,
    Removal,
    RemovalKind,
    Subject,
)
from fairlead_wire.protocol.conditions import observe_condition
from fairlead_wire.protocol.hook_logs import separate_hook_log
from fairlead_wire.protocol.object_targets import EtcdMembership, WorkloadReadiness
from fairlead_wire.protocol.task import ProbeKind, TaskKind, TaskSpec, TaskState

# Container creations and file writes that fail this often are reported as failed. They are still retried.
_FAILURE_THRESHOLD = 2
# Consecutive failed container listings after which Docker counts as down. A Docker restart is over sooner.
_LISTING_FAILURE_THRESHOLD = 6
# Docker also considers a container stable once it has run for this long.
_STABLE_AFTER_SECONDS = 10.0
# Users read these messages, so longer ones are truncated.
_MAX_MESSAGE_LENGTH = 4000

# Most observations are the same in every round. Reusing the object makes it cheap to detect that nothing changed.
_build_observation = lru_cache(maxsize=1024, typed=True)(Observation)


def collect_observations(view: View, now: Moment) -> tuple[Observation, ...]:
    """Return the status reports for the controller on the node's components, files, objects, removals and checks."""
    return (
        *_observe_tasks(view, now),
        *(_observe_file(view, file) for file in get_desired_files(view).values() if file.path in view.files),
        *(
            _observe_certificate(view, spec, now)
            for spec in get_desired_certificates(view)
            if spec.path in view.certificates
        ),
        *_observe_objects(view, now),
        *_observe_removed_objects(view),
        *_observe_etcd_members(view),
        *_observe_workloads(view),
        *(_observe_removal(view, removal, now) for removal in view.assignment.removals),
        *_observe_orphans(view),
        *observe_checks(view),
        *_observe_conditions(view),
        *observe_actions(view),
    )


def _observe_conditions(view: View) -> Iterator[Observation]:
    """Return an observation for each node condition, whether the agent or the Node object reported it."""
    conditions = {**view.conditions, **(view.node.conditions if view.node is not None else {})}
    return (observe_condition(name, message) for name, message in conditions.items())


def _observe_tasks(view: View, now: Moment) -> Iterator[Observation]:
    """Yield a status report for the controller on each assigned component whose state is known."""
    for task in view.assignment.tasks:
        refusal = view.refusals.get(f"task/{task.component}", "")
        if refusal and not view.is_stopped(task.component):
            yield _build_task_observation(view, task, TaskState.FAILED, refusal)
        elif not view.listed:
            if not view.docker_up and view.count_failures("containers"):
                yield _build_task_observation(
                    view,
                    task,
                    TaskState.PENDING,
                    f"{DOCKER_UNREACHABLE_MESSAGE}: {_get_last_error(view, 'containers')}",
                    ObservationReason.DOCKER_UNREACHABLE,
                )
        else:
            observation = _observe_task(view, task, now)
            if observation is not None:
                yield observation


def _observe_task(view: View, task: TaskSpec, now: Moment) -> Observation | None:
    """Return the status report of one component for the controller, or None if its health is not known yet."""
    phase = get_task_phase(view, task)
    container = view.get_current_container(task.component)
    if phase is TaskPhase.FOREIGN and container is not None:
        text = (
            f"container {container.name} already exists and belongs to cluster {container.cluster} (delete that "
            "cluster or remove the container)"
        )
        return _build_task_observation(view, task, TaskState.FAILED, text)
    if view.is_stopped(task.component):
        return _observe_stopped_task(view, task)
    failure = view.get_failed_replacement(task)
    if failure is not None and phase is not TaskPhase.CURRENT:
        retry_note = ", will retry automatically" if failure.transient else ""
        text = f"{failure.message} (rolled back to the previous container{retry_note})"
        return _build_task_observation(view, task, TaskState.FAILED, text, ObservationReason.ROLLED_BACK)
    if is_job_finished(view, task):
        return _observe_finished_job(view, task, container)
    if container is None or phase is TaskPhase.STALE:
        return _observe_pending_task(view, task, now)
    if view.is_halted(task.component):
        return _observe_resuming_task(view, task, now)
    return _observe_container(view, task, container, now)


def _observe_stopped_task(view: View, task: TaskSpec) -> Observation:
    """Return the status report of a component that must not run: stopped, or still being stopped."""
    if has_stopped(view, task.component):
        evidence = view.persistent.removed or view.persistent.former_member
        return _build_task_observation(view, task, TaskState.STOPPED, evidence)
    error = _get_last_error(view, f"task/{task.component}") if view.docker_up else DOCKER_UNREACHABLE_MESSAGE
    return _build_task_observation(view, task, TaskState.PENDING, _append_reason("stopping the container", error))


def _observe_resuming_task(view: View, task: TaskSpec, now: Moment) -> Observation:
    """Return the status report of a component that was stopped on request and may run again."""
    lane = f"task/{task.component}"
    state = TaskState.FAILED if view.count_failures(lane) >= _FAILURE_THRESHOLD else TaskState.PREPARING
    blocker = (
        describe_data_blocker(view, task.component)
        or describe_missing_input(view, task)
        or describe_start_blocker(view, task, now)
    )
    return _build_task_observation(view, task, state, _get_last_error(view, lane) or blocker)


def _observe_pending_task(view: View, task: TaskSpec, now: Moment) -> Observation:
    """Return the status report of a component without a container: its preparation step, and why it is stuck."""
    image = f"image/{task.image}"
    if task.image not in view.images:
        failed = view.count_failures(image) >= PULL_FAILURE_THRESHOLD
        state = TaskState.FAILED if failed else TaskState.FETCHING
        return _build_task_observation(
            view, task, state, _append_reason(f"fetching image {task.image}", _get_last_error(view, image))
        )
    blocker = (
        describe_data_blocker(view, task.component)
        or describe_missing_input(view, task)
        or describe_start_blocker(view, task, now)
    )
    if blocker:
        return _build_task_observation(view, task, TaskState.PREPARING, blocker)
    lane = f"task/{task.component}"
    state = TaskState.FAILED if view.count_failures(lane) >= _FAILURE_THRESHOLD else TaskState.PREPARING
    return _build_task_observation(view, task, state, _get_last_error(view, lane))


def _observe_container(view: View, task: TaskSpec, container: Container, now: Moment) -> Observation | None:
    """Return the status report of a component that has a container, or None before its first health probe.

    The hash is that of the existing container, even while its replacement is being prepared.
    """
    if _is_awaiting_first_probe(view, task, container, now):
        return None
    state, message = _derive_task_state(view, task, container, now)
    if container.hash != view.get_task_hash(task):
        blocker = _describe_replacement_blocker(view, task)
        message = f"the old container keeps running until its replacement can start: {blocker}" if blocker else message
    reason = _derive_reason(view, container, now) if message and not state.is_settled else ObservationReason.UNSPECIFIED
    if restart_note := describe_recent_restart(view, container, now):
        if state is TaskState.HEALTHY and not message:
            reason = ObservationReason.LIVENESS_RESTART
        message = _join_clauses("; ", (message, restart_note))
    text = message[:_MAX_MESSAGE_LENGTH]
    return _build_observation(
        Subject.TASK, task.component, container.hash, state, text, count_restarts(view, container), reason=reason
    )


def _derive_reason(view: View, container: Container, now: Moment) -> ObservationReason:
    """Return the reason code for a container that is not healthy."""
    if not view.docker_up or view.count_failures("containers") >= _LISTING_FAILURE_THRESHOLD:
        return ObservationReason.DOCKER_UNREACHABLE
    if _is_crashing(container, view.health.get(container.id), now):
        return ObservationReason.CONTAINER_EXITED
    return ObservationReason.UNSPECIFIED


def _is_awaiting_first_probe(view: View, task: TaskSpec, container: Container, now: Moment) -> bool:
    """Return whether the container ran before this agent started and has not been probed, so its health is unknown."""
    health = view.health.get(container.id)
    adopted = health is not None and health.adopted and not health.probed
    running = container.status is ContainerStatus.RUNNING
    return adopted and running and not is_healthy(view, select_probe(view, task, container), container, now)


def _derive_task_state(view: View, task: TaskSpec, container: Container, now: Moment) -> tuple[TaskState, str]:
    """Return the state, such as healthy or failed, and the message to report for a component's container."""
    if task.kind is TaskKind.JOB:
        if is_up(container):
            return TaskState.STARTING, ""
        return TaskState.CREATED, _get_last_error(view, f"task/{task.component}")
    probe = select_probe(view, task, container)
    if probe.kind is ProbeKind.CRI and view.count_failures("containers") >= _LISTING_FAILURE_THRESHOLD:
        # the CRI responds, but no pod starts or stops without Docker
        return TaskState.UNHEALTHY, DOCKER_UNREACHABLE_MESSAGE
    if is_healthy(view, probe, container, now) and not is_ready_but_hung(view, container, now):
        return TaskState.HEALTHY, ""
    health = view.health.get(container.id)
    problem = _describe_problem(view, task, container, now)
    if health is not None and health.confirmed:
        return TaskState.UNHEALTHY, problem
    return _derive_startup_state(view, task, container, problem, now)


def _derive_startup_state(
    view: View, task: TaskSpec, container: Container, problem: str, now: Moment
) -> tuple[TaskState, str]:
    """Return the state and the message of a container that has not been confirmed as healthy yet."""
    lane = f"task/{task.component}"
    refused = not is_up(container) and view.count_failures(lane) >= _FAILURE_THRESHOLD
    cannot_start = is_overdue(view, task, container, now) or is_unable_to_start(view, container)
    # A failed replacement is reported only after its rollback.
    if (cannot_start or refused) and get_task_phase(view, task) is not TaskPhase.CONFIRMING:
        return TaskState.FAILED, _append_reason(_get_last_error(view, lane) if refused else "", problem)
    if not is_up(container):
        blocker = describe_missing_input(view, task) or _get_last_error(view, lane)
        state = TaskState.CREATED if container.started_ms == 0 else TaskState.STARTING
        return state, _append_reason(blocker, problem)
    return TaskState.STARTING, problem


def _describe_problem(view: View, task: TaskSpec, container: Container, now: Moment) -> str:
    """Return why a container is unhealthy: its exit code and logged error, or its health probe's message."""
    health = view.health.get(container.id)
    line = _get_logged_error(view, task, container, now)
    if _is_crashing(container, health, now):
        reasons = [_append_reason(_describe_exit(container, health), line)]
    else:
        probe_message = health.message if health is not None and container.status is ContainerStatus.RUNNING else ""
        reasons = [probe_message, describe_hang(view, container, now), f"logged error: {line}" if line else ""]
    if view.is_overloaded(now) and any(reasons):
        reasons.append("the node is short of CPU, memory or disk I/O")
    if container.status is ContainerStatus.PAUSED:
        reasons.append(f"the container is paused (run `docker unpause {container.name}` on the node)")
    if not view.docker_up and not any(DOCKER_UNREACHABLE_MESSAGE in reason for reason in reasons):
        reasons.append(DOCKER_UNREACHABLE_MESSAGE)
    return _join_clauses("; ", reasons)


def _get_logged_error(view: View, task: TaskSpec, container: Container, now: Moment) -> str:
    """Return the exit reason from a failing container's log, or "" if there is none."""
    exit_reason = view.exit_reasons.get(container.id)
    return exit_reason.text if exit_reason is not None and is_failing(view, task, container, now) else ""


def _is_crashing(container: Container, health: ContainerHealth | None, now: Moment) -> bool:
    """Return whether the container is down or has just restarted. An old restart does not count."""
    if container.status is not ContainerStatus.RUNNING:
        return container.status in (ContainerStatus.RESTARTING, ContainerStatus.EXITED, ContainerStatus.DEAD)
    return container.restarts > 0 and health is not None and now.monotonic - health.since < _STABLE_AFTER_SECONDS


def _describe_exit(container: Container, health: ContainerHealth | None) -> str:
    """Return a container's last exit code and restart count as text."""
    code = container.exit_code or (health.exit_code if health is not None else 0)
    restarts = "once" if container.restarts == 1 else f"{container.restarts} times"
    return f"exited with code {code}" + (f" (restarted {restarts})" if container.restarts else "")


def _observe_finished_job(view: View, task: TaskSpec, container: Container | None) -> Observation:
    """Return the status report of a one-off job whose container has exited: completed, or failed with the reason."""
    if view.persistent.finished.get(task.component) == view.get_task_hash(task) or container is None:
        return _build_task_observation(view, task, TaskState.COMPLETED, "")
    if container.exit_code == 0:
        return _build_task_observation(view, task, TaskState.COMPLETED, "")
    exit_reason = view.exit_reasons.get(container.id)
    line = exit_reason.text if exit_reason is not None else ""
    text = _append_reason(f"exited with code {container.exit_code}", line)
    return _build_task_observation(view, task, TaskState.FAILED, text, ObservationReason.CONTAINER_EXITED)


def _describe_replacement_blocker(view: View, task: TaskSpec) -> str:
    """Return why an outdated container cannot be replaced yet, such as a missing image, or "" if it can."""
    if not view.online:
        return "waiting for the agent to reconnect to the controller"
    if task.image not in view.images:
        return _append_reason(f"fetching image {task.image}", _get_last_error(view, f"image/{task.image}"))
    return describe_missing_input(view, task)


def _build_task_observation(
    view: View,
    task: TaskSpec,
    state: TaskState,
    message: str,
    reason: ObservationReason = ObservationReason.UNSPECIFIED,
) -> Observation:
    """Build a component's status report for the controller, with its assigned task hash and a truncated message."""
    text = message[:_MAX_MESSAGE_LENGTH]
    return _build_observation(Subject.TASK, task.component, view.get_task_hash(task), state, text, reason=reason)


def _observe_file(view: View, file: FileSpec) -> Observation:
    """Return the observation of a managed file: healthy, being written, or failed."""
    if is_file_current(view, file):
        return _build_observation(Subject.FILE, file.path, file.digest, TaskState.HEALTHY)
    refusal = view.refusals.get(file.key, "")
    failed = refusal or view.count_failures(file.key) >= _FAILURE_THRESHOLD
    state = TaskState.FAILED if failed else TaskState.PREPARING
    return _build_observation(Subject.FILE, file.path, file.digest, state, refusal or _get_last_error(view, file.key))


def _observe_certificate(view: View, spec: CertificateSpec, now: Moment) -> Observation:
    """Return the observation of a certificate: healthy, being issued, or forbidden by the node policy."""
    expires_at = int(view.certificates[spec.path].not_after)
    is_current = is_certificate_current(view, spec)
    if skew := find_clock_skew(view, spec, now):
        state = TaskState.HEALTHY if is_current else TaskState.PREPARING
        reason = ObservationReason.CLOCK_SKEW
        return _build_observation(
            Subject.FILE, spec.path, spec.digest, state, skew, reason=reason, expires_at=expires_at
        )
    if is_current:
        return _build_observation(Subject.FILE, spec.path, spec.digest, TaskState.HEALTHY, expires_at=expires_at)
    refusal = view.refusals.get(spec.key, "")
    if refusal:
        return _build_observation(
            Subject.FILE, spec.path, spec.digest, TaskState.FAILED, refusal, expires_at=expires_at
        )
    blocker = (
        _get_last_error(view, get_certificate_lane(spec))
        if view.online
        else "waiting for the controller to sign the certificate"
    )
    return _build_observation(Subject.FILE, spec.path, spec.digest, TaskState.PREPARING, blocker, expires_at=expires_at)


def _observe_objects(view: View, now: Moment) -> Iterator[Observation]:
    """Yield the observation of each assigned Kubernetes object."""
    if view.assignment.objects:
        has_apiserver = is_component_healthy(view, APISERVER, now)
        yield from (_observe_object(view, spec, has_apiserver) for spec in view.assignment.objects)


def _observe_object(view: View, spec: ObjectSpec, has_apiserver: bool) -> Observation:
    """Return the observation of a Kubernetes object, based on the last attempt to apply it."""
    state = view.get_object_state(spec)
    if state is None:
        blocker = "waiting for its turn to be applied" if has_apiserver else "waiting for the API server on this node"
        return _build_observation(Subject.OBJECT, spec.name, spec.digest, TaskState.PENDING, blocker)
    applied_state = TaskState.UNHEALTHY if state.reason else TaskState.HEALTHY
    task_state = applied_state if state.applied else _classify_unready_object(state)
    message = state.message[:_MAX_MESSAGE_LENGTH]
    observation = _build_observation(Subject.OBJECT, spec.name, spec.digest, task_state, message, reason=state.reason)
    return separate_hook_log(observation)


def _classify_unready_object(state: ObjectState) -> TaskState:
    """Return the state to report for a Kubernetes object that is not applied or not ready."""
    if state.has_failed:
        return TaskState.FAILED
    if state.ready_deadline == inf:
        return TaskState.PENDING
    return TaskState.UNHEALTHY if state.was_healthy else TaskState.STARTING


def _observe_removed_objects(view: View) -> Iterator[Observation]:
    """Yield an empty status report for each Kubernetes object that is being deleted.

    This retracts the earlier report, so that the object does not count as healthy if it is assigned again.
    """
    removed_names = {name for removal in view.assignment.removals for name in removal.object_names}
    if removed_names:
        for name in sorted(removed_names - {spec.name for spec in view.assignment.objects}):
            yield _build_observation(Subject.OBJECT, name)


def _observe_etcd_members(view: View) -> Iterator[Observation]:
    """Yield the etcd member list, labeled with the digest of the membership request that returned it.

    An empty report retracts the list while the API server is stopped, because a restore changes all member IDs.
    """
    state = view.objects.get(EtcdMembership.name)
    if state is not None and state.payload:
        yield _build_observation(Subject.MEMBERS, "etcd", state.digest, TaskState.HEALTHY, state.payload)
    elif view.is_halted(APISERVER) and view.assignment.find_task(ETCD) is not None:
        yield _build_observation(Subject.MEMBERS, "etcd")


def _observe_workloads(view: View) -> Iterator[Observation]:
    """Yield the ready pods of a wave's workloads, labeled with the digest of the request that counted them."""
    state = view.objects.get(WorkloadReadiness.name)
    if state is not None and state.payload:
        yield _build_observation(
            Subject.WORKLOADS, WorkloadReadiness.name, state.digest, TaskState.HEALTHY, state.payload
        )


def _observe_removal(view: View, removal: Removal, now: Moment) -> Observation:
    """Return the status report for a requested removal, such as that of a component: done, pending or failed."""
    if is_removal_done(view, removal):
        message = view.removals[removal.key].message
        is_kept = removal.kind is RemovalKind.OBJECT and message != ""  # a deleted object leaves nothing to report
        reason = ObservationReason.OBJECT_KEPT if is_kept else ObservationReason.UNSPECIFIED
        return _build_observation(
            Subject.REMOVAL, removal.name, removal.hash, TaskState.REMOVED, message, reason=reason
        )
    lane = f"task/{removal.name}" if removal.kind.value == "task" else removal.key
    blocker = (
        "waiting for the agent to reconnect to the controller"
        if not view.online
        else describe_removal_blocker(view, removal, now)
    )
    state = TaskState.FAILED if view.count_failures(lane) > _FAILURE_THRESHOLD else TaskState.PENDING
    return _build_observation(
        Subject.REMOVAL, removal.name, removal.hash, state, blocker or _get_last_error(view, lane)
    )


def _observe_orphans(view: View) -> Iterator[Observation]:
    """Yield an observation for each Fairlead container that is not in the assignment. Orphans are never removed."""
    assigned_names = {task.component for task in view.assignment.tasks}
    ids_being_removed = {
        item.id for removal in view.assignment.removals for item in list_containers_to_remove(view, removal)
    }
    for container in view.containers.values():
        if container.component not in assigned_names and container.id not in ids_being_removed:
            state = TaskState.STARTING if is_up(container) else TaskState.CREATED
            message = (
                "the container has Fairlead labels but is not a component that this node should run, so the agent "
                "does not stop or remove it"
            )
            yield _build_observation(Subject.ORPHAN, container.name, container.hash, state, message)


def _get_last_error(view: View, key: str) -> str:
    """Return the last error of the retried operation with this key, such as "task/etcd", or "" if there is none."""
    backoff = view.backoffs.get(key)
    return backoff.message if backoff is not None else ""


def _append_reason(message: str, reason: str) -> str:
    """Return "message: reason", omitting whichever part is empty."""
    return _join_clauses(": ", (message, reason))


def _join_clauses(separator: str, clauses: Iterable[str]) -> str:
    """Join the non-empty parts of a message with `separator`. Only the last one keeps its period."""
    parts = [clause for clause in clauses if clause]
    return separator.join([*(part.removesuffix(".") for part in parts[:-1]), *parts[-1:]])
