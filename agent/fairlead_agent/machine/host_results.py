"""Updates the view after an instruction inspected or changed files, certificates or Kubernetes objects.

A new assignment may have arrived while the instruction ran. Results for anything that it does not include are dropped,
because the work must be repeated if the item is assigned again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import inf

from fairlead_agent.machine.inputs import get_desired_files, list_pending_images
from fairlead_agent.machine.instructions import (
    ApplyObject,
    InspectFiles,
    IssueCertificates,
    RemoveObject,
    RemoveTask,
    UndoHost,
    WriteFile,
)
from fairlead_agent.machine.objects import has_unsettled_helm_release
from fairlead_agent.machine.outcomes import ApplyResult, Failed
from fairlead_agent.machine.renewal import CLOCK_RETRY_SECONDS
from fairlead_agent.machine.restore.stopping import APISERVER
from fairlead_agent.machine.stale_config import record_stale_containers
from fairlead_agent.machine.view import (
    Backoff,
    CertificateState,
    FileState,
    Inspection,
    Moment,
    ObjectState,
    RemovalState,
    View,
)
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import ObjectSpec, Removal
from fairlead_wire.protocol.object_targets import HelmTarget, NodeDrain, WorkloadReadiness

# Objects are reapplied at this interval, which reverts changes that others made to Fairlead's fields.
REAPPLY_INTERVAL_SECONDS = 60.0
# Intervals for objects whose status shows whether an add-on works: once it is ready, and while waiting for it.
READY_INTERVAL_SECONDS, _UNREADY_INTERVAL_SECONDS = 10.0, 0.5
# The same as the start timeout of components, because images may still be downloading.
READY_TIMEOUT_SECONDS = 300.0
# A custom CNI gets this much more time after an assignment. Without a limit, a broken one would never fail an apply.
CNI_TIMEOUT_SECONDS, _NO_CNI_INTERVAL_SECONDS = 600.0, 5.0
_RETRY_SECONDS: tuple[float, ...] = (0.3, 0.5, 1.0, 2.0, 5.0, 10.0)


def record_inspection(view: View, instruction: InspectFiles, value: Inspection, now: Moment) -> View:
    """Store the file and certificate states read from the host, except those written since the inspection started."""
    desired = get_desired_files(view)
    files = {
        path: state
        for path, state in value.files.items()
        if path in desired and not _has_file_changed_since(view, path, instruction.started_at)
    }
    certificates = {
        path: state
        for path, state in _keep_assigned_certificates(view, value.certificates).items()
        if not _has_certificate_changed_since(view, path, instruction.started_at)
    }
    view = replace(view, files={**view.files, **files}, certificates={**view.certificates, **certificates})
    return record_stale_containers(view)


def record_file_write(view: View, instruction: WriteFile, value: object, now: Moment) -> View:
    """Store the digest and mode of a host file that was just written in the agent's view of its node."""
    file = instruction.file
    if file.path not in get_desired_files(view):
        return view
    state = FileState(file.digest, file.mode, now.monotonic)
    return replace(view, files={**view.files, file.path: state})


def record_certificates(view: View, instruction: IssueCertificates, value: Inspection, now: Moment) -> View:
    """Store the states of newly issued certificates in the agent's view of its node."""
    states = {
        path: replace(state, observed_at=now.monotonic)
        for path, state in _keep_assigned_certificates(view, value.certificates).items()
    }
    if value.clock_skew:
        backoff = Backoff(1, now.monotonic + CLOCK_RETRY_SECONDS, value.clock_skew, is_clock_skew=True)
        view = replace(view, backoffs={**view.backoffs, instruction.lane: backoff})
    return replace(view, certificates={**view.certificates, **states})


def record_object_apply(view: View, instruction: ApplyObject, value: ApplyResult, now: Moment) -> View:
    """Store the result of applying a Kubernetes object, and when to apply it next, in the agent's view of its node."""
    spec = instruction.spec
    if _is_result_obsolete(view, spec):
        return view
    failures = _count_apply_failures(view.objects.get(spec.name), value)
    due = _schedule_next_apply(spec, value, failures, now)
    state = ObjectState(spec.digest, value.applied, value.retry, value.message, due, failures, reason=value.reason)
    baseline = view.get_object_state(spec) or state
    state = replace(state, payload=value.payload or baseline.payload, was_healthy=value.applied or baseline.was_healthy)
    state = replace(state, updated_pods=max(value.updated_pods, baseline.updated_pods))
    if value.unready:
        # The timeout applies to each step of a rollout, so that a cluster of any size can finish it.
        previous_deadline = inf if value.updated_pods > baseline.updated_pods else baseline.ready_deadline
        ready_deadline = _compute_ready_deadline(view, spec, previous_deadline, now)
        interval = _NO_CNI_INTERVAL_SECONDS if _lacks_cni(view) else _UNREADY_INTERVAL_SECONDS
        due = now.compute_next_tick(interval if now.monotonic < ready_deadline else READY_INTERVAL_SECONDS)
        state = replace(state, ready_deadline=ready_deadline, due=due)
    return _store_object_state(view, spec, state, now)


def _count_apply_failures(previous: ObjectState | None, value: ApplyResult) -> int:
    """Return the number of consecutive failed applies. Work in progress counts as one, so it causes no backoff."""
    if value.applied:
        return 0
    if value.in_progress or previous is None:
        return 1
    return previous.failures + 1


def _schedule_next_apply(spec: ObjectSpec, value: ApplyResult, failures: int, now: Moment) -> float:
    """Return the monotonic time at which an object is applied again, or infinity."""
    if value.applied and isinstance(spec.target, NodeDrain):
        return inf  # An agent that has not noticed a partition yet would drain a node that is back in service.
    if value.applied and isinstance(spec.target, WorkloadReadiness):
        return inf  # The wave may have started since, and would reduce a second count.
    if value.retry and not value.applied:
        return now.monotonic + _RETRY_SECONDS[min(failures, len(_RETRY_SECONDS)) - 1]
    interval = READY_INTERVAL_SECONDS if get_object_policy(spec).is_awaited else REAPPLY_INTERVAL_SECONDS
    return now.compute_next_tick(interval)


def record_object_error(view: View, instruction: ApplyObject, outcome: Failed, now: Moment) -> View:
    """Record an apply that timed out or crashed as an attempt, so that the object does not block later stages."""
    spec = instruction.spec
    if _is_result_obsolete(view, spec):
        return view
    state = view.get_object_state(spec) or ObjectState(spec.digest, False, True, outcome.message, now.monotonic)
    return _store_object_state(view, spec, replace(state, due=now.monotonic), now)


def _is_result_obsolete(view: View, spec: ObjectSpec) -> bool:
    """Return whether the object is no longer assigned, or a restore may replace what was applied."""
    # Comparing names is several times faster than comparing objects, of which there can be thousands.
    same_name = [assigned for assigned in view.assignment.objects if assigned.name == spec.name]
    return spec not in same_name or view.is_halted(APISERVER)


def _store_object_state(view: View, spec: ObjectSpec, state: ObjectState, now: Moment) -> View:
    if view.get_object_state(spec) is None and get_object_policy(spec).owner:
        view = replace(view, first_attempt_at=now.monotonic)
    return replace(view, objects={**view.objects, spec.name: replace(state, attempted_at=now.monotonic)})


def _compute_ready_deadline(view: View, spec: ObjectSpec, previous: float, now: Moment) -> float:
    """Return the time from which an unready object counts as failed.

    The timeout does not run while something that the object may need is still being provided: the image of a
    component, the CNI, another object of the spec, or a Helm release. An overload of the server extends it.
    """
    deadline = min(previous, now.monotonic + READY_TIMEOUT_SECONDS)
    expects_cni = _lacks_cni(view) and now.monotonic < view.assigned_at + CNI_TIMEOUT_SECONDS
    expects_release = not isinstance(spec.target, HelmTarget) and has_unsettled_helm_release(view)
    if list_pending_images(view) or expects_cni or expects_release:
        return now.monotonic + READY_TIMEOUT_SECONDS
    provided_at = max(view.fetched_at, view.first_attempt_at)
    if view.is_overloaded(now):
        changed_at = max(provided_at, view.assigned_at)
        deadline = max(deadline, view.compute_deadline(changed_at, READY_TIMEOUT_SECONDS))
    return max(deadline, provided_at + READY_TIMEOUT_SECONDS)


def _lacks_cni(view: View) -> bool:
    return view.node is not None and view.node.lacks_cni


def record_task_removal(view: View, instruction: RemoveTask, value: tuple[str, ...], now: Moment) -> View:
    """Drop a removed component's containers from the agent's view of its node, and mark the removal as done."""
    removed_ids = set(instruction.container_ids)
    remaining = {name: item for name, item in view.containers.items() if item.id not in removed_ids}
    finished = {name: hash_ for name, hash_ in view.persistent.finished.items() if name != instruction.component}
    view = replace(view, containers=remaining)
    if finished != view.persistent.finished:
        view = replace(view, persistent=replace(view.persistent, finished=finished))
    return _mark_removal_done(view, instruction.removal, " ".join(value))


def record_removal(view: View, instruction: RemoveObject | UndoHost, value: object, now: Moment) -> View:
    """Mark the deletion of a Kubernetes object or a host cleanup as done, or schedule its retry."""
    removal = instruction.removal
    if isinstance(instruction, UndoHost):
        view = _mark_host_clean(view, now)
    if not isinstance(value, ApplyResult):
        return _mark_removal_done(view, removal, " ".join(value) if isinstance(value, tuple) else "")
    if value.applied:
        return _mark_removal_done(view, removal, value.message)
    failures = view.count_failures(removal.key) + 1
    delay = _RETRY_SECONDS[min(failures, len(_RETRY_SECONDS)) - 1]
    backoff = Backoff(failures, now.monotonic + delay, value.message)
    return replace(view, backoffs={**view.backoffs, removal.key: backoff})


def _mark_host_clean(view: View, now: Moment) -> View:
    """Mark all managed files and certificates as absent after a host cleanup, overriding any running inspection."""
    return replace(
        view,
        files={path: FileState("", 0, now.monotonic) for path in view.files},
        certificates={
            path: CertificateState(False, observed_at=now.monotonic, spec=state.spec)
            for path, state in view.certificates.items()
        },
        objects={},
    )


def _keep_assigned_certificates(view: View, states: Mapping[str, CertificateState]) -> Mapping[str, CertificateState]:
    """Return only the states of those certificates that the controller still assigns to this node."""
    assigned_paths = {spec.path for spec in view.assignment.certificates}
    return {path: state for path, state in states.items() if path in assigned_paths}


def _mark_removal_done(view: View, removal: Removal, message: str) -> View:
    """Record that a removal that the controller requested has completed, unless it is no longer assigned."""
    if removal not in view.assignment.removals:
        return view
    return replace(view, removals={**view.removals, removal.key: RemovalState(removal, message)})


def _has_file_changed_since(view: View, path: str, started_at: float) -> bool:
    """Return whether a managed file is being written, or was updated after an inspection began at `started_at`."""
    state: FileState | None = view.files.get(path)
    return f"file/{path}" in view.in_flight or (state is not None and state.observed_at > started_at)


def _has_certificate_changed_since(view: View, path: str, started_at: float) -> bool:
    """Return whether a certificate is being issued, or was updated after a file inspection began at `started_at`."""
    state: CertificateState | None = view.certificates.get(path)
    is_issuing = f"certificates/{path.rpartition('/')[0]}" in view.in_flight
    return is_issuing or (state is not None and state.observed_at > started_at)
