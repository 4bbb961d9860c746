"""Drives each stored volume operation to its end.

An operation passes through the `PHASES` of its action, and then succeeds or awaits a user's confirmation. A failure or
a cancellation rolls it back, except in the `UNSTOPPABLE_PHASES`. The stored phase is the only state that matters, so
the next leader can resume any operation, and each phase must be safe to repeat. The claims of one pod form a group,
whose operations change their phase together. Several groups run at once, so the reconcile loop is not their driver.

One task drives a group through one phase. Every stored change goes through `commit`, which replaces that task: this
is how a phase follows another, and how a cancellation interrupts one.

These races shape the code:

- A user can cancel while a phase completes. A task stores its result only if the operations are still as it read them.
- A canceled task can still be cleaning up. Its replacement waits for its end, so two phases of a group never overlap.
- A request can be canceled between the write and the start of the task. `commit` shields both.
- An etcd restore reverts PersistentVolumes. Phases wait for its end, and then repeat the steps of the whole group.
- A restored database has operations that its original has continued. They have another lineage, and are abandoned.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf

import structlog

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.objects.outages import Patience, use_patience
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.plan.operations import volume_schedule
from fairlead_controller.plan.operations import volumes as transitions
from fairlead_controller.plan.operations.restore.progress import is_running as is_restoring
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.tenant_errors import rewrite_error
from fairlead_controller.volumes.execution.attempts import Attempt, RetryPolicy
from fairlead_controller.volumes.execution.group_phases import GroupRunner
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.execution.queue import VolumeQueue
from fairlead_controller.volumes.expiry.cleanup import RepositoryCleaner
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_wire.errors import FairleadError, Missing
from fairlead_wire.util.cancellation import is_cancelled, run_shielded

RETRY_SECONDS = 3.0
TOPIC = "volumes"
_log = structlog.get_logger(__name__)


@dataclass
class _PhaseRetry:
    """The state between the attempts of one phase. `completed` has the results that need no repetition, by ID."""

    group: Sequence[VolumeOperation]
    policy: RetryPolicy
    completed: dict[str, VolumeOperation] = field(default_factory=dict)


class OperationDriver:
    """Stores the changes of operations, and runs their phases as tasks of `background`."""

    def __init__(
        self,
        deps: BackupDependencies,
        background: BackgroundTasks,
        cleaner: RepositoryCleaner,
        lock_repository: Callable[[str], asyncio.Lock],
        require_catalog: Callable[[str], Awaitable[VolumeCatalog]],
    ) -> None:
        self._deps = deps
        self._background = background
        self._cleaner = cleaner
        self._lock_repository = lock_repository
        self._require_catalog = require_catalog
        self.grants: dict[tuple[str, str], Grant] = {}
        self.attempts: dict[str, Attempt] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._queue = VolumeQueue()
        self._is_closed = False

    def close(self) -> None:
        """Start no further phase."""
        self._is_closed = True

    def resume(self, operations: Iterable[VolumeOperation]) -> None:
        """Start the phases of the running operations that have no task."""
        for operation in operations:
            if operation.is_running and _get_task_key(operation) not in self._tasks:
                self._start_phase(operation)

    async def commit(self, decide: Callable[[Repositories], list[VolumeOperation]]) -> list[VolumeOperation]:
        """Store changed operations with their events, and replace the task of each."""

        def write(stored: Repositories) -> list[VolumeOperation]:
            changed = [replace(item, updated_at=self._deps.clock.now()) for item in decide(stored)]
            for operation in changed:
                if event := _build_event(operation):
                    stored.events.append(event, operation.updated_at)
                stored.volume_operations.put(operation)
            return changed

        async def write_and_start() -> list[VolumeOperation]:
            changed = await self._deps.store.write(write)
            for operation in {_get_task_key(item): item for item in changed}.values():
                self._start_phase(operation)
                if operation.action is not VolumeAction.BACKUP and not operation.changes_volume:
                    self._deps.reconciler.wake(operation.cluster)  # A node may have been waiting to leave.
            self._deps.feed.publish(TOPIC)
            self._deps.feed.publish("events")
            return changed

        return await run_shielded(write_and_start())

    def _start_phase(self, member: VolumeOperation) -> None:
        """Run the stored phase of an operation's group, after the task of its previous phase has ended."""
        key = _get_task_key(member)
        previous = self._tasks.get(key)

        async def run_after_previous() -> None:
            if previous:
                previous.cancel()
                await run_shielded(asyncio.wait([previous]))
            if group := await self._deps.store.read(lambda stored: read_running_group(stored, member)):
                self.attempts.update({item.id: Attempt() for item in group})
                try:
                    with suppress(Missing):  # the cluster was deleted with its operations
                        await self._advance(group)
                finally:
                    for item in group:
                        self.attempts.pop(item.id, None)

        if not self._is_closed:  # a commit continues while `close` waits
            self._track_task(key, self._background.start(run_after_previous(), f"volumes: {key}"))

    def _track_task(self, key: str, task: asyncio.Task[None]) -> None:
        self._tasks[key] = task
        task.add_done_callback(lambda _: self._tasks.pop(key) if self._tasks.get(key) is task else None)

    async def _advance(self, group: Sequence[VolumeOperation]) -> None:
        phase = group[0].phase
        if group[0].lineage != await self.read_lineage() and phase is not VolumePhase.DISCARD:
            results = [transitions.abandon_operation(item) for item in group]
        else:
            results = await self._retry_phase(group)

        def store_results(stored: Repositories) -> list[VolumeOperation]:
            if any(stored.volume_operations.get(item.id) != item for item in group):
                return []
            if phase is not VolumePhase.INSTALL:
                return results
            # An undo has put the previous contents back, so the operation that kept them needs no confirmation.
            undone = (stored.volume_operations.get(item.undoes) for item in results if not item.error)
            unconfirmed = (item for item in undone if item and not item.is_finished)
            return [*results, *(replace(item, phase=VolumePhase.SUCCEEDED, error="") for item in unconfirmed)]

        await self.commit(store_results)

    async def _retry_phase(self, group: Sequence[VolumeOperation]) -> list[VolumeOperation]:
        """Run a phase until it succeeds or fails permanently, and return the operations in their next phase."""
        retry = _PhaseRetry(group, RetryPolicy(group[0].phase))
        while True:
            # The place in the queue is released between attempts, so that a failing phase blocks no other.
            async with self._queue.wait_for_turn(retry.group[0], partial(self._show_wait, group)) as waited_seconds:
                retry.policy.deadline += waited_seconds
                results = await self._attempt_phase(retry)
            if results is not None:
                return results
            await asyncio.sleep(RETRY_SECONDS)

    async def _attempt_phase(self, retry: _PhaseRetry) -> list[VolumeOperation] | None:
        """Run a phase once. Return the operations in their next phase, or None if the phase must run again."""
        for operation in retry.group:
            attempt = self.attempts[operation.id]
            attempt.started_at = min(attempt.started_at, self._deps.clock.now())
        access = await ClusterAccess.open(self._deps, retry.group[0].cluster)
        group = [replace(item, node=access.locate(item.target, item.node)) for item in retry.group]
        retry.group = group

        if reason := _find_reason_to_stop(group[0], access.state.cluster, self._deps.clock.now()):
            return fail_all(group, reason)
        if is_restoring(access.state.cluster):
            self._show_wait(group, "Waiting for the restore of the cluster.")
            retry.policy.deadline = inf
            retry.completed.clear()  # the restore can revert their work
            return None

        self._show_wait(group, "")
        loop = asyncio.get_running_loop()
        is_overdue = loop.time() > retry.policy.deadline
        try:
            if group[0].phase is VolumePhase.STAGE and (reason := await access.describe_image_wait(group[0].node)):
                self._show_wait(group, reason)
                return None
            runners = [self._build_runner(access, group, item, is_overdue) for item in group]
            return await GroupRunner(access, runners, retry.completed).run()
        except Exception as error:  # even after a bug, the pods must get their volumes back
            reason = _describe_error(error, group[0])
            self._show_wait(group, reason)
            transferred_bytes = sum(self.attempts[item.id].transferred_bytes for item in group)
            if retry.policy.should_retry(error, transferred_bytes, loop.time()):
                return None
            return fail_all(group, reason, str(rewrite_error(error)))

    def _build_runner(
        self, access: ClusterAccess, group: Sequence[VolumeOperation], operation: VolumeOperation, is_overdue: bool
    ) -> PhaseRunner:
        open_repository = partial(self._open_repository, access, operation, partial(self._show_wait, group))
        partners = tuple(item.claim for item in group if item is not operation)

        def report_capture() -> None:
            self.attempts[operation.id].is_captured = True
            self._deps.feed.publish(TOPIC)

        return PhaseRunner(access, operation, open_repository, is_overdue, partners, report_capture)

    def _show_wait(self, group: Iterable[VolumeOperation], reason: str) -> None:
        """Show users why a phase waits. An empty reason ends the wait."""
        for item in group:
            if attempt := self.attempts.get(item.id):
                attempt.waits_for = reason

    @asynccontextmanager
    async def _open_repository(
        self, access: ClusterAccess, operation: VolumeOperation, show_wait: Callable[[str], None]
    ) -> AsyncIterator[ResticRepository]:
        attempt = self.attempts[operation.id]
        show_wait("Waiting for another operation on the same backups.")
        if operation.action is not VolumeAction.BACKUP or operation.blocks_release:
            self._cleaner.interrupt(operation.repository)
        # A backup and a copy of one volume would share the freeze and the local copy on its node.
        is_reading = operation.phase is VolumePhase.BACK_UP
        volume_lock = self._lock_repository(f"{operation.cluster}:{operation.claim}") if is_reading else nullcontext()
        async with volume_lock, self._lock_repository(operation.repository):
            show_wait("")
            catalog = await self._require_catalog(operation.holder)
            repository = ResticRepository(access, catalog, operation.repository, self.grants, attempt.count_bytes)
            with use_patience(Patience(transitions.get_outage_seconds(operation.phase), show_wait)):
                try:
                    yield repository
                finally:
                    if not is_cancelled():
                        await repository.close()

    async def read_lineage(self) -> str:
        """Return the lineage of the controller's database."""
        fleet = await self._deps.store.read(lambda stored: stored.fleets.get())
        return fleet.lineage if fleet else ""


def _get_task_key(operation: VolumeOperation) -> str:
    """Return the name of an operation's task. Discards run alone, because each can wait for another node."""
    is_together = operation.group and operation.phase is not VolumePhase.DISCARD
    return f"group/{operation.group}" if is_together else operation.id


def read_running_group(stored: Repositories, member: VolumeOperation) -> list[VolumeOperation]:
    """Return the running operations that share a task with this one."""
    candidates = (
        stored.volume_operations.all(member.cluster) if member.group else [stored.volume_operations.get(member.id)]
    )
    group = (item for item in candidates if item and item.is_running and _get_task_key(item) == _get_task_key(member))
    return sorted(group, key=lambda item: item.claim)


def fail_all(operations: Iterable[VolumeOperation], error: str, tenant_error: str = "") -> list[VolumeOperation]:
    """Return the operations in the phase that follows a failure."""
    return [transitions.fail_operation(item, error, tenant_error) for item in operations]


def _find_reason_to_stop(operation: VolumeOperation, cluster: Cluster, now: float) -> str:
    if cluster.phase is ClusterPhase.DELETING and operation.phase not in transitions.UNSTOPPABLE_PHASES:
        return "The cluster is being deleted."
    return volume_schedule.WINDOW_CLOSED if volume_schedule.has_missed_window(operation, cluster, now) else ""


def _describe_error(error: Exception, operation: VolumeOperation) -> str:
    if isinstance(error, FairleadError):
        return str(error)
    _log.error("unexpected error in a volume operation", claim=operation.claim, exc_info=error)
    return f"Internal error: {type(error).__name__}. See the controller's log."


def _build_event(operation: VolumeOperation) -> Event | None:
    """Return the event for an operation's new phase. Backups log only their first failure and their recovery."""
    if operation.action is VolumeAction.BACKUP:
        has_same_outcome = bool(operation.error) == bool(operation.failures)
        if operation.is_running or has_same_outcome:
            return None
    if operation.is_finished:
        kind = f"volume-{operation.noun}-{operation.phase}"
        state = str(operation.phase)
    else:
        kind = f"volume-{operation.action}-phase"
        state = f"is in phase {operation.phase}"
    subject = operation.subject[0].upper() + operation.subject[1:]
    message = f"{subject} {state}. {operation.error}".rstrip()
    return Event(kind, message, operation.cluster, operation.node, principal=operation.principal)
