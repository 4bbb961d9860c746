"""Schedules the connectivity checks that test pod networking on this node, and interprets their results.

Checks start once every component of this node has been healthy. Before that, nothing could respond.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from fairlead_agent.machine.instructions import Instruction, JoinPodNetwork, RunChecks
from fairlead_agent.machine.outcomes import ProbeResult
from fairlead_agent.machine.view import CheckStatus, Moment, View
from fairlead_wire.protocol.assignment import Observation, Question, Subject
from fairlead_wire.protocol.task import TaskKind, TaskSpec, TaskState

CHECK_INTERVAL_SECONDS = 5.0
# A shorter interval until the first success: the targets may still be starting, and users are waiting for the result.
_STARTUP_INTERVAL_SECONDS = 1.0
_STARTUP_GRACE_SECONDS = 15.0
FAILURE_THRESHOLD = 3
REFUSAL_KEY = "questions"
"""The key in `View.refusals` for the reason why the node policy forbids connectivity checks."""


def plan_checks(view: View, now: Moment) -> Iterator[Instruction]:
    """Yield the instructions to join or leave the pod network and to run the pod connectivity checks that are due."""
    checks = _list_allowed_checks(view)
    address = ",".join(sorted({check.source for check in checks if check.source}))
    if (
        address != view.pod_address
        and RunChecks.LANE not in view.in_flight
        and view.is_lane_free(JoinPodNetwork.LANE, now)
    ):
        yield JoinPodNetwork(address)
    if view.is_restoring:
        return
    if view.checks_due > now.monotonic or not view.is_lane_free(RunChecks.LANE, now) or not _can_start_checks(view):
        return
    if ready := tuple(check for check in checks if _has_source_address(view, check)):
        yield RunChecks(ready)


def record_pod_address(view: View, instruction: JoinPodNetwork, value: object, now: Moment) -> View:
    """Store the agent's current IP address in the pod network in its view of the node."""
    return replace(view, pod_address=instruction.address)


def record_check_results(view: View, instruction: RunChecks, value: Mapping[str, ProbeResult], now: Moment) -> View:
    """Store the results of pod connectivity checks in the agent's view of its node, and schedule their next run."""
    statuses = {
        check.name: _update_status(view.check_statuses.get(check.name), check, value[check.name], now)
        for check in instruction.checks
    }
    is_starting = any(status.state is TaskState.STARTING for status in statuses.values())
    due = (
        min(now.compute_next_tick(CHECK_INTERVAL_SECONDS), now.monotonic + _STARTUP_INTERVAL_SECONDS)
        if is_starting
        else now.compute_next_tick(CHECK_INTERVAL_SECONDS)
    )
    return replace(
        view,
        check_statuses=keep_assigned_statuses({**view.check_statuses, **statuses}, view.assignment.questions),
        checks_due=due,
    )


def record_check_error(view: View, instruction: RunChecks, message: str, now: Moment) -> View:
    """Count a failure for every check of a run that could not be performed, and rejoin the pod network."""
    results = {check.name: ProbeResult(False, message) for check in instruction.checks}
    return replace(record_check_results(view, instruction, results, now), pod_address="")


def is_still_healthy(view: View, instruction: RunChecks, value: Mapping[str, ProbeResult]) -> bool:
    """Return whether all of these connectivity checks succeeded both last time and now."""
    previous = (view.check_statuses.get(check.name) for check in instruction.checks)
    return all(
        status is not None and status.state is TaskState.HEALTHY and not status.misses for status in previous
    ) and (all(result.healthy for result in value.values()))


def keep_assigned_statuses(
    statuses: Mapping[str, CheckStatus], checks: Sequence[Question]
) -> Mapping[str, CheckStatus]:
    """Return only the statuses that belong to the given connectivity checks, matched by name and digest."""
    digests = {check.name: check.digest for check in checks}
    return {name: status for name, status in statuses.items() if digests.get(name) == status.digest}


def observe_checks(view: View) -> Iterator[Observation]:
    """Yield an observation for each connectivity check that has a meaningful result.

    Checks that have not run yet are omitted. So is a single failure at startup, which proves nothing.
    """
    refusal = view.refusals.get(REFUSAL_KEY, "")
    join_failure = view.backoffs.get(JoinPodNetwork.LANE)
    for check in view.assignment.questions:
        status = view.check_statuses.get(check.name)
        if refusal:
            yield _build_observation(check, TaskState.FAILED, refusal)
        elif view.is_restoring:
            yield _build_observation(check, TaskState.STARTING, "waiting for the restore")
        elif join_failure is not None and check.source:
            yield _build_observation(check, TaskState.PENDING, join_failure.message)
        elif status is not None and (status.state is not TaskState.STARTING or status.misses > 1):
            yield _build_observation(check, status.state, _describe_status(status))


def _list_allowed_checks(view: View) -> Sequence[Question]:
    """Return the pod connectivity checks to run, or none if the node is leaving or its policy forbids them."""
    return () if view.is_leaving or REFUSAL_KEY in view.refusals else view.assignment.questions


def _can_start_checks(view: View) -> bool:
    """Return whether connectivity checks have run before, or the node has a CNI and all components were healthy."""
    has_cni = not (view.node and view.node.lacks_cni)
    return bool(view.check_statuses) or (has_cni and all(_was_healthy(view, task) for task in view.assignment.tasks))


def _was_healthy(view: View, task: TaskSpec) -> bool:
    """Return whether the task's container has been healthy or ran before this agent started. Jobs always count."""
    container = view.get_current_container(task.component)
    health = view.health.get(container.id) if container is not None else None
    return task.kind is TaskKind.JOB or (health is not None and (health.confirmed or health.adopted))


def _has_source_address(view: View, check: Question) -> bool:
    """Return whether the check needs no source address or the agent already has that address in the pod network."""
    return not check.source or (
        check.source in view.pod_address.split(",") and JoinPodNetwork.LANE not in view.in_flight
    )


def _update_status(previous: CheckStatus | None, check: Question, result: ProbeResult, now: Moment) -> CheckStatus:
    """Return the status of a connectivity check after one more result.

    The check is healthy after one success, and unhealthy after three consecutive failures. On an overloaded server,
    each result takes many attempts. A healthy check therefore also becomes unhealthy after failing for three intervals.
    """
    if previous is None or previous.digest != check.digest:
        previous = CheckStatus(check.digest, now.monotonic)
    if result.healthy:
        return CheckStatus(check.digest, previous.started_at, TaskState.HEALTHY, result.message)
    misses = previous.misses + 1
    repeats = previous.repeats + 1 if result.message == previous.latest_reason else 1
    is_starting = previous.state is TaskState.STARTING and now.monotonic - previous.started_at < _STARTUP_GRACE_SECONDS
    first_miss_at = previous.first_miss_at if previous.misses else now.monotonic
    is_lasting = now.monotonic - first_miss_at >= FAILURE_THRESHOLD * CHECK_INTERVAL_SECONDS
    has_failed = misses >= FAILURE_THRESHOLD or (is_lasting and previous.state is TaskState.HEALTHY)
    # If two reasons alternate, keep reporting the first. A message that changes all the time is only noise.
    keeps_reason = previous.misses > 0 and repeats < FAILURE_THRESHOLD
    return replace(
        previous,
        state=TaskState.UNHEALTHY if has_failed and not is_starting else previous.state,
        misses=misses,
        failing_since=previous.failing_since or now.wall,
        first_miss_at=first_miss_at,
        reason=previous.reason if keeps_reason else result.message,
        latest_reason=result.message,
        repeats=repeats,
    )


def _describe_status(status: CheckStatus) -> str:
    """Return the message for a connectivity check: details of the success, or why and since when it fails."""
    if status.state is TaskState.HEALTHY:
        return status.detail
    return f"{status.reason} (since {datetime.fromtimestamp(status.failing_since, UTC):%Y-%m-%d %H:%M:%S} UTC)"


def _build_observation(check: Question, state: TaskState, message: str) -> Observation:
    """Build the status report of a pod connectivity check for the controller."""
    return Observation(Subject.QUESTION, check.name, check.digest, state, message)
