"""Decides when an operation ends, and tracks how long its steps have been in their state."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from math import inf

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationKind, OperationState, Step
from fairlead_controller.plan.status.connectivity_results import may_fail_from_slowness
from fairlead_wire.protocol.slowness import extend_timeout

CONNECTIVITY_TIMEOUT_SECONDS = 25.0
"""Agents need up to 15 s to confirm a failed connectivity check. An operation should report it within 30 s."""


def advance_operation(operation: Operation, cluster: Cluster, done: bool, failure: str, now: float) -> Operation:
    """Return a cluster operation marked as superseded, failed or succeeded if a reconcile round has ended it.

    An operation that continues is returned unchanged. A failed update keeps running and gets only its `error`,
    because it ends in the transaction that starts its undo.
    """
    if is_superseded(operation, cluster):
        return replace(operation, state=OperationState.SUPERSEDED, ended_at=now)
    if failure and operation.undo:
        return replace(operation, error=failure)
    if failure:
        return replace(operation, state=OperationState.FAILED, error=failure, ended_at=now)
    if done and operation.kind in (OperationKind.APPLY, OperationKind.REBOOT, OperationKind.ROTATE):
        return replace(operation, state=OperationState.SUCCEEDED, ended_at=now)
    return operation


def is_superseded(operation: Operation, cluster: Cluster) -> bool:
    """Return whether a newer revision or the cluster's deletion has replaced the operation.

    The removal of a node continues under a newer revision.
    """
    deleting = cluster.phase is ClusterPhase.DELETING
    is_outdated = operation.revision < cluster.revision and not operation.node
    return is_outdated or (deleting and operation.kind is OperationKind.APPLY)


def make_operation_end_event(operation: Operation) -> Event:
    """Return the event for an operation that has ended."""
    kind = f"operation-{operation.state.value}"
    return Event(kind, _describe_outcome(operation), operation.cluster, cause_id=operation.cause_id)


def _describe_outcome(operation: Operation) -> str:
    """Return the event message that describes how an operation ended."""
    subject = f"{operation.subject[0].upper()}{operation.subject[1:]}"
    outcome = "was applied" if operation.kind is OperationKind.APPLY and not operation.node else "is complete"
    messages = {
        OperationState.SUCCEEDED: f"{subject} {outcome}.",
        OperationState.FAILED: f"{subject} failed: {operation.error}",
        OperationState.SUPERSEDED: f"{subject} was superseded by a newer operation.",
    }
    return messages[operation.state]


class ConnectivityWaitTimers:
    """Tracks since when each cluster has been waiting only for connectivity checks.

    The times are in memory only, so they reset when the controller restarts.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._start_times: dict[str, float] = {}

    def update(self, cluster: str, is_waiting: bool) -> float:
        """Return since when (Unix time) the cluster awaits connectivity checks, or reset that and return infinity."""
        if is_waiting:
            return self._start_times.setdefault(cluster, self._now())
        self._start_times.pop(cluster, None)
        return inf


def get_connectivity_deadline(state: ClusterState, operation: Operation, awaited_since: float) -> float:
    """Return the time at which an operation fails if it still waits only for connectivity checks."""
    seconds = CONNECTIVITY_TIMEOUT_SECONDS
    if may_fail_from_slowness(state):
        seconds = extend_timeout(seconds)
    return max(awaited_since, operation.created_at) + seconds


class StepTimers:
    """Tracks when each step of a cluster's rollout, per node and component, entered its current state.

    The times are in memory only, so they reset when the controller restarts.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._steps: dict[str, dict[tuple[str, str], Step]] = {}

    def stamp_steps(self, cluster: str, steps: Iterable[Step]) -> tuple[Step, ...]:
        """Return a cluster's rollout steps with `since` set to their last state change, and remember them."""
        previous_steps = self._steps.get(cluster, {})
        stamped = tuple(self._stamp_step(previous_steps.get((step.node, step.component)), step) for step in steps)
        self._steps[cluster] = {(step.node, step.component): step for step in stamped}
        return stamped

    def forget(self, cluster: str) -> None:
        """Discard the remembered rollout steps of a deleted cluster."""
        self._steps.pop(cluster, None)

    def _stamp_step(self, previous: Step | None, step: Step) -> Step:
        """Return a rollout step with `since` set to the time at which it entered its current state."""
        if previous is None or previous.state != step.state:
            return replace(step, since=self._now())
        return previous if previous.message == step.message else replace(step, since=previous.since)


class WakeScheduler:
    """Wakes each cluster at its earliest scheduled time.

    A timeout produces no agent update, so nothing else would start a round.
    """

    def __init__(self, now: Callable[[], float], wake: Callable[[str], None], background: BackgroundTasks) -> None:
        self._now = now
        self._wake = wake
        self._background = background
        self._deadlines: dict[str, float] = {}

    def schedule(self, cluster: str, due: float) -> None:
        """Wake the cluster at Unix time `due`, unless an earlier wake-up is scheduled. Infinity means never."""
        if due < self._deadlines.get(cluster, inf):
            self._deadlines[cluster] = due
            self._background.start(self._wake_at(cluster, due), f"wake cluster {cluster}")

    async def _wake_at(self, cluster: str, due: float) -> None:
        """Sleep until `due` and wake the cluster, unless that wake-up has been replaced."""
        await asyncio.sleep(max(0.0, due - self._now()))
        if self._deadlines.get(cluster) == due:
            del self._deadlines[cluster]
            self._wake(cluster)
