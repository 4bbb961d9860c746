"""The only writer of volume operations. It schedules backups, and drives each stored operation to its end."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any
from weakref import WeakValueDictionary

import structlog

from fairlead_controller.activities import check_effects
from fairlead_controller.background import BackgroundTasks
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.members import require_cluster
from fairlead_controller.backups.objects.outages import Patience, use_patience
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.operations import volume_schedule
from fairlead_controller.plan.operations import volumes as transitions
from fairlead_controller.plan.operations.conflicts import Request, check_nodes_adopted
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.operations.restore.progress import is_running as is_restoring
from fairlead_controller.plan.placement.nodes import list_placed_ids
from fairlead_controller.ports import SessionOver
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes import drill
from fairlead_controller.volumes.catalog import VolumeCatalog
from fairlead_controller.volumes.cleanup import RepositoryCleaner
from fairlead_controller.volumes.cluster_access import ClusterAccess
from fairlead_controller.volumes.phases import PhaseRunner
from fairlead_controller.volumes.queue import VolumeQueue
from fairlead_controller.volumes.repository import ResticRepository
from fairlead_controller.volumes.requests import VolumePlanner, check_contents_remain, list_unconfirmed
from fairlead_controller.volumes.rest_server import Grant
from fairlead_wire.errors import FairleadError, Missing, Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import is_cancelled, run_shielded

ROUND_SECONDS, RETRY_SECONDS = 30.0, 3.0
PATIENCE_SECONDS = 120.0
"""How long a phase is retried while an agent or the API server is unreachable, as during a restart."""
MAX_OUTAGES = 5
"""How many interrupted transfers of a phase restart that time. A node may disconnect in every transfer."""
TOPIC = "volumes"
_REQUESTS = {VolumeAction.BACKUP: Request.BACK_UP_VOLUME, VolumeAction.MOVE: Request.MOVE_VOLUME}
_log = structlog.get_logger(__name__)


@dataclass
class Attempt:
    """The progress of an operation's current phase, and the error that it retries."""

    transferred_bytes: int = 0
    waits_for: str = ""

    def count_bytes(self, count: int) -> None:
        """Add to the bytes that were sent to or read from the bucket."""
        self.transferred_bytes += count

    def show_wait(self, reason: str) -> None:
        """Show users why the phase waits. An empty reason ends the wait."""
        self.waits_for = reason


class VolumeManager:
    """Runs the volume operations of all clusters. `get_bucket` returns the fleet's S3 storage, if it has one."""

    def __init__(
        self, deps: BackupDependencies, get_bucket: Callable[[], Awaitable[FleetBucket | None]] | None = None
    ) -> None:
        self._deps, self._get_bucket = deps, get_bucket
        self.grants: dict[tuple[str, str], Grant] = {}
        self.attempts: dict[str, Attempt] = {}
        self._catalog: VolumeCatalog | None = None
        self._listings: dict[str, VolumeInventory] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._queue = VolumeQueue()
        self._cleaner = RepositoryCleaner(deps.store, self.lock_repository)
        self._background = BackgroundTasks()
        self._is_closed = False

    def start(self) -> None:
        """Resume the stored operations, and start the schedules."""
        self._background.start(self._run_rounds(), "schedule volume backups")

    async def close(self) -> None:
        """Interrupt all operations. The next leader resumes them."""
        self._is_closed = True
        await self._background.close()

    async def get_inventory(self, cluster: str) -> VolumeInventory:
        """Return a cluster's last listing with its current operations. This contacts neither a node nor the bucket."""
        operations = await self._deps.store.read(lambda stored: stored.volume_operations.all(cluster))
        repositories = self._catalog.list_cached(cluster) if self._catalog else ()
        return replace(self._listings.get(cluster, VolumeInventory()), repositories=repositories, operations=operations)

    async def refresh(self, cluster: str) -> VolumeInventory:
        """List a cluster's volumes and repositories. A failed listing keeps its last result. Raises `Missing`."""
        with suppress(Unreachable, Refused):
            await self.open_planner(cluster)
        return await self.get_inventory(cluster)

    async def open_planner(self, cluster: str, needs_bucket: bool = True) -> VolumePlanner:
        """Return a planner with a fresh inventory. Raises `FairleadError` if a needed listing fails."""
        listed_at = self._deps.clock.now()
        access = replace(await ClusterAccess.open(self._deps, cluster), listings={})
        errors = []
        try:
            listing = await access.list_claims()
        except FairleadError as error:
            listing = replace(self._listings.get(cluster, VolumeInventory()), cluster_error=str(error), bucket_error="")
            errors.append(error)
        try:
            await (await self.require_catalog()).scan(cluster, self._deps.clock.now())
        except FairleadError as error:
            listing = replace(listing, bucket_error=str(error))
            errors += [error] if needs_bucket else []
        self._listings[cluster] = listing
        await self._deps.store.read(
            lambda stored: check_effects(stored, access.state.cluster, Effect(Request.LIST_VOLUMES))
        )
        if errors:
            raise errors[0]
        return VolumePlanner(access, await self.get_inventory(cluster), await self._read_lineage(), listed_at)

    async def require_catalog(self) -> VolumeCatalog:
        """Return the catalog of the fleet's S3 storage. Raises `Refused` if none is configured."""
        bucket = await self._get_bucket() if self._get_bucket else None
        if bucket is None:
            self._catalog = None
            raise Refused(
                "Volume backups and moves require the fleet's S3 storage.",
                "Configure it with `fairlead backup set-s3`.",
                reason=Reason.STORAGE_FAILED,
            )
        if self._catalog is None or self._catalog.bucket is not bucket:
            self._catalog = VolumeCatalog(bucket)
        return self._catalog

    def lock_repository(self, path: str) -> asyncio.Lock:
        """Return the lock that grants exclusive use of a repository."""
        return self._locks.setdefault(path, asyncio.Lock())

    async def submit(
        self, operation: VolumeOperation, state: ClusterState, validate_only: bool = False
    ) -> VolumeOperation:
        """Store and start a planned operation. Any other kind cancels a running backup of its claim."""
        is_backup = operation.action is VolumeAction.BACKUP
        request = _REQUESTS.get(operation.action, Request.RESTORE_VOLUME)
        check_nodes_adopted(request, state)

        def accept(stored: Repositories) -> list[VolumeOperation]:
            cluster = require_cluster(operation.cluster, stored.clusters.get(operation.cluster))
            check_effects(stored, cluster, Effect(request))
            drill.check_action_allowed(stored, operation.action)
            others = [item for item in stored.volume_operations.all(operation.cluster) if item.claim == operation.claim]
            _check_not_changing(others)
            if not is_backup:
                _check_plan_current(stored, cluster, operation, others, self._deps.clock.now())
            backups = (
                item for item in others if item.is_running and item.action is VolumeAction.BACKUP and not is_backup
            )
            canceled = [transitions.fail_operation(item, f"Canceled for {operation.subject}.") for item in backups]
            return [] if validate_only else [*canceled, operation]

        await self._commit(accept)
        return operation

    async def confirm(
        self, cluster: str, claim: str, principal: str, validate_only: bool = False
    ) -> list[VolumeOperation]:
        """Start deleting the previous contents that a claim's operations keep, and return those operations."""
        access = await ClusterAccess.open(self._deps, cluster)
        check_nodes_adopted(Request.RESTORE_VOLUME, access.state)

        def accept(stored: Repositories) -> list[VolumeOperation]:
            operations = [item for item in stored.volume_operations.all(cluster) if item.claim == claim]
            _check_not_changing(operations)
            return [
                replace(item, phase=VolumePhase.DISCARD, principal=principal, error="")
                for item in list_unconfirmed(operations, claim)
            ]

        await check_contents_remain(access, unconfirmed := await self._deps.store.read(accept))
        if validate_only:
            return unconfirmed
        return await self._commit(lambda stored: [item for item in accept(stored) if item in unconfirmed])

    async def cancel(self, operation_id: str, principal: str) -> VolumeOperation:
        """Roll back a running operation. Raises `Refused` after its point of no return."""

        def accept(stored: Repositories) -> list[VolumeOperation]:
            operation = stored.volume_operations.get(operation_id)
            if operation is None or not operation.is_running or operation.phase in transitions.UNSTOPPABLE_PHASES:
                raise Refused(
                    "The volume operation can no longer be canceled.",
                    "Run `fairlead volume ls` to see its state.",
                    reason=Reason.OPERATION_IN_PROGRESS,
                )
            return [transitions.fail_operation(operation, f"Canceled by {principal}.")]

        return (await self._commit(accept))[0]

    async def _commit(self, decide: Callable[[Repositories], list[VolumeOperation]]) -> list[VolumeOperation]:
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
            for operation in changed:
                self._start_phase(operation.id)
                if operation.action is not VolumeAction.BACKUP and not operation.changes_volume:
                    self._deps.reconciler.wake(operation.cluster)  # A node may have been waiting to leave.
            self._deps.feed.publish(TOPIC)
            self._deps.feed.publish("events")
            return changed

        return await run_shielded(write_and_start())

    def _start_phase(self, operation_id: str) -> None:
        """Run an operation's stored phase, after the task of its previous phase has ended."""
        previous = self._tasks.get(operation_id)

        async def run_after_previous() -> None:
            if previous:
                previous.cancel()
                await run_shielded(asyncio.wait([previous]))
            operation = await self._deps.store.read(lambda stored: stored.volume_operations.get(operation_id))
            if operation and operation.is_running:
                try:
                    with suppress(Missing):  # the cluster was deleted with its operations
                        await self._advance(operation)
                finally:
                    self.attempts.pop(operation_id, None)

        if not self._is_closed:  # a commit continues while `close` waits
            self._start_task(operation_id, run_after_previous())

    def _start_task(self, key: str, work: Coroutine[Any, Any, None]) -> None:
        task = self._tasks[key] = self._background.start(work, f"volumes: {key}")
        task.add_done_callback(lambda _: self._tasks.pop(key) if self._tasks.get(key) is task else None)

    async def _advance(self, operation: VolumeOperation) -> None:
        attempt = self.attempts[operation.id] = Attempt()
        if operation.lineage != await self._read_lineage() and operation.phase is not VolumePhase.DISCARD:
            result = transitions.abandon_operation(operation)
        else:
            result = await self._retry_phase(operation, attempt)

        def store_result(stored: Repositories) -> list[VolumeOperation]:
            if stored.volume_operations.get(operation.id) != operation:
                return []
            is_installed = operation.phase is VolumePhase.INSTALL and not result.error
            undone = stored.volume_operations.get(result.undoes) if is_installed else None
            if undone is None or undone.is_finished:
                return [result]
            return [result, replace(undone, phase=VolumePhase.SUCCEEDED, error="")]

        await self._commit(store_result)

    async def _retry_phase(self, operation: VolumeOperation, attempt: Attempt) -> VolumeOperation:
        """Run a phase until it succeeds or fails permanently, and return the operation in its next phase."""
        deadline, outages, now = inf, 0, asyncio.get_running_loop().time
        can_stop = operation.phase not in transitions.UNSTOPPABLE_PHASES
        while True:
            transferred = attempt.transferred_bytes
            async with self._queue.wait_for_turn(operation, attempt.show_wait) as waited_seconds:
                deadline += waited_seconds
                access = await ClusterAccess.open(self._deps, operation.cluster)
                operation = replace(operation, node=access.locate(operation.target, operation.node))
                if can_stop and access.state.cluster.phase is ClusterPhase.DELETING:
                    return transitions.fail_operation(operation, "The cluster is being deleted.")
                if volume_schedule.has_missed_window(operation, access.state.cluster, self._deps.clock.now()):
                    return transitions.fail_operation(operation, volume_schedule.WINDOW_CLOSED)
                try:
                    if not is_restoring(access.state.cluster):
                        attempt.waits_for = ""
                        open_repository = partial(self._open_repository, access, operation, attempt)
                        runner = PhaseRunner(access, operation, open_repository, now() > deadline)
                        return transitions.complete_phase(await runner.run())
                    attempt.waits_for, deadline = "Waiting for the restore of the cluster.", inf
                except Exception as error:  # even after a bug, the pods must get their volume back
                    is_outage = isinstance(error, SessionOver) or getattr(error, "reason", "") == Reason.NODE_AWAY
                    if is_outage and attempt.transferred_bytes > transferred:
                        outages += 1
                        deadline = inf if outages <= MAX_OUTAGES else deadline
                    attempt.waits_for, deadline = str(error), min(deadline, now() + PATIENCE_SECONDS)
                    if not isinstance(error, FairleadError):
                        _log.exception("unexpected error in a volume operation", claim=operation.claim)
                        attempt.waits_for = f"Internal error: {type(error).__name__}. See the controller's log."
                    if not can_stop:
                        is_permanent = operation.phase is VolumePhase.INSTALL and isinstance(error, Missing)
                    else:
                        is_permanent = not isinstance(error, Unreachable) or now() > deadline
                    if is_permanent:
                        return transitions.fail_operation(operation, attempt.waits_for)
            await asyncio.sleep(RETRY_SECONDS)

    @asynccontextmanager
    async def _open_repository(
        self, access: ClusterAccess, operation: VolumeOperation, attempt: Attempt
    ) -> AsyncIterator[ResticRepository]:
        attempt.waits_for = "Waiting for another operation on the same backups."
        if operation.action is not VolumeAction.BACKUP:
            self._cleaner.interrupt(operation.repository)
        async with self.lock_repository(operation.repository):
            attempt.waits_for = ""
            repository = ResticRepository(
                access, await self.require_catalog(), operation.repository, self.grants, attempt.count_bytes
            )
            with use_patience(Patience(transitions.get_outage_seconds(operation.phase), attempt.show_wait)):
                try:
                    yield repository
                finally:
                    if not is_cancelled():
                        await repository.close()

    async def _run_rounds(self) -> None:
        while True:
            try:
                clusters = await self._deps.store.read(lambda stored: stored.clusters.all())
                for name in self._listings.keys() - {cluster.name for cluster in clusters}:
                    del self._listings[name]
                for cluster in clusters:
                    if (key := f"cluster/{cluster.name}") not in self._tasks:
                        self._start_task(key, self._run_round(cluster))
                if "cleanup" not in self._tasks:
                    self._start_task("cleanup", self._clean_repositories())
            except Exception:
                _log.exception("cannot check the volume backups")
            await asyncio.sleep(ROUND_SECONDS)

    async def _run_round(self, cluster: Cluster) -> None:
        inventory = await self.get_inventory(cluster.name)
        operations = inventory.operations
        now = self._deps.clock.now()
        for operation in operations:
            if operation.is_running and operation.id not in self._tasks:
                self._start_phase(operation.id)
        schedule = transitions.get_volume_schedule(cluster)
        obsolete = transitions.list_obsolete_operations(operations, now)
        if schedule:
            obsolete = [item for item in obsolete if not volume_schedule.needs_backup_after(inventory, item, now)]
        if obsolete:
            await self._deps.store.write(partial(_remove_operations, operations=obsolete))
        if schedule is None:
            return
        with suppress(FairleadError):  # the inventory has the errors of listings, and a conflict only delays a backup
            planner = await self.open_planner(cluster.name)
            busy = {
                operation.claim
                for operation in (*operations, *planner.inventory.operations)
                if operation.is_running and operation.phase is not VolumePhase.DISCARD
            }
            for due in volume_schedule.list_due_backups(planner.inventory, schedule, now):
                if due.claim not in busy:
                    backup = replace(planner.plan_backup(due.claim), needs_window=due.needs_window)
                    await self.submit(backup, planner.access.state)

    async def _clean_repositories(self) -> None:
        with suppress(FairleadError):  # the bucket's errors have their own warning
            catalog = await self.require_catalog()
            await self._cleaner.run_round(catalog, await self._read_lineage(), self._deps.clock.now())

    async def _read_lineage(self) -> str:
        fleet = await self._deps.store.read(lambda stored: stored.fleets.get())
        return fleet.lineage if fleet else ""


def _remove_operations(stored: Repositories, operations: Iterable[VolumeOperation]) -> None:
    for operation in operations:
        stored.volume_operations.remove(operation.id)


def _check_not_changing(operations: Iterable[VolumeOperation]) -> None:
    for other in (item for item in operations if item.changes_volume):
        raise Refused(
            f"Cannot start another operation: {other.subject} is in progress (phase {other.phase}).",
            f"Wait for its end, or cancel it with `fairlead volume undo {other.claim}`.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )


def _check_plan_current(
    stored: Repositories, cluster: Cluster, operation: VolumeOperation, others: Iterable[VolumeOperation], now: float
) -> None:
    """Raise `Refused` if the volume has changed since the plan's listing, or if its new node has started to leave."""
    node = stored.nodes.get_by_name(operation.node)
    placed_ids = list_placed_ids(cluster, Fleet(stored.nodes.all(), stored.claims.all()))
    is_leaving = node is not None and node.id not in placed_ids
    changes = (item for item in others if item.action is not VolumeAction.BACKUP)
    # The end of a discard changes nothing that a plan depends on.
    times = (item.updated_at for item in changes if not (item.has_previous and item.phase is VolumePhase.SUCCEEDED))
    if is_leaving or any(operation.created_at < time <= now for time in times):
        raise Refused(
            f"Volume {operation.claim} or node {operation.node} has changed during the request.",
            "Run the command again.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )


def _build_event(operation: VolumeOperation) -> Event | None:
    """Return the event for an operation's new phase. Backups log only their first failure and their recovery."""
    if operation.action is VolumeAction.BACKUP and (
        operation.is_running or bool(operation.error) == bool(operation.failures)
    ):
        return None
    state = operation.phase if operation.is_finished else f"is in phase {operation.phase}"
    kind = f"volume-{operation.action}-{operation.phase if operation.is_finished else 'phase'}"
    message = f"T{operation.subject[1:]} {state}. {operation.error}".rstrip()
    return Event(kind, message, operation.cluster, operation.node, principal=operation.principal)
