"""Accepts and schedules volume operations. It is their only writer, through its `OperationDriver`.

A round every 30 seconds starts missing tasks, due backups, surveys of the disks and prunes. Failed listings and
conflicts therefore need no retries of their own.

These races shape the code:

- A plan is computed from a listing, outside any transaction. `submit` refuses it if the volume has changed since.
- A survey renames directories that a new operation could bind. Both hold the cluster's lock for directories.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from weakref import WeakValueDictionary

import structlog

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.members import require_cluster
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.backups.volumes import (
    CONTROLLER,
    CopyHolder,
    VolumeAction,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
    recall_resets,
)
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations import volume_schedule
from fairlead_controller.plan.operations import volumes as transitions
from fairlead_controller.plan.operations.conflicts import Request, check_nodes_adopted
from fairlead_controller.plan.operations.copy_expiry import UNUSED_SECONDS, may_have_only_copies
from fairlead_controller.plan.operations.copy_schedule import list_due_copies
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.operations.restore.progress import is_running as is_restoring
from fairlead_controller.plan.operations.volume_groups import list_group
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster import drill
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.usage import VolumeUsageMonitor
from fairlead_controller.volumes.execution import survey
from fairlead_controller.volumes.execution.conflicts import check_not_changing, check_plan_current
from fairlead_controller.volumes.execution.driver import OperationDriver, fail_all, read_running_group
from fairlead_controller.volumes.execution.final_copies import FinalCopier
from fairlead_controller.volumes.expiry.cleanup import RepositoryCleaner
from fairlead_controller.volumes.expiry.copy_cleanup import CopyCleaner
from fairlead_controller.volumes.planning.confirmation import check_contents_remain, list_confirmed_together
from fairlead_controller.volumes.planning.due_backups import plan_due_backups, plan_due_copies
from fairlead_controller.volumes.planning.requests import VolumePlanner
from fairlead_controller.volumes.planning.tenant_limits import check_backups_cancelable, check_request_allowed
from fairlead_controller.volumes.planning.tenant_scope import TenantVolumes
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.volumes.repositories.holders import CopyHolders, OpenNodeBucket
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.util.supervisor import Work

ROUND_SECONDS = 30.0
MAX_SURVEYS_PER_REQUEST = 3
"""One sets a directory aside, one records the copy, and one replaces a survey that another operation has outdated."""
CANCELED = "The operation was canceled."
_REQUESTS = {VolumeAction.BACKUP: Request.BACK_UP_VOLUME, VolumeAction.MOVE: Request.MOVE_VOLUME}
_log = structlog.get_logger(__name__)


class VolumeManager:
    """Runs the volume operations of all clusters. `get_bucket` returns the fleet's S3 storage, if it has one."""

    def __init__(
        self,
        deps: BackupDependencies,
        get_bucket: Callable[[], Awaitable[FleetBucket | None]] | None = None,
        open_node_bucket: OpenNodeBucket | None = None,
    ) -> None:
        self._deps, self._get_bucket = deps, get_bucket
        self._catalog: VolumeCatalog | None = None
        self._holders = CopyHolders(deps, open_node_bucket)
        self._described_holders: dict[str, tuple[CopyHolder, ...]] = {}
        self._listings: dict[str, VolumeInventory] = {}
        self._surveys: dict[str, survey.Survey] = {}
        self._final_copiers: dict[str, FinalCopier] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._usage = VolumeUsageMonitor(deps)
        self._cleaner = RepositoryCleaner(deps.store, self.lock_repository)
        self._background = BackgroundTasks(deps.supervisor)
        self._driver = OperationDriver(
            deps, self._background, self._cleaner, self.lock_repository, self.require_catalog
        )
        self.grants = self._driver.grants
        self.attempts = self._driver.attempts

    def start(self) -> None:
        """Resume the stored operations, and start the schedules."""
        self._background.supervise("schedule volume backups", self._run_rounds)

    async def close(self) -> None:
        """Interrupt all operations. The next leader resumes them."""
        self._driver.close()
        await self._background.close()

    def list_copy_holders(self) -> list[Node]:
        """Return the nodes that are known to store volume copies."""
        return self._holders.list_nodes()

    async def get_inventory(self, cluster: str) -> VolumeInventory:
        """Return a cluster's last listing with its current operations. This contacts neither a node nor the bucket."""
        operations = await self._deps.store.read(lambda stored: stored.volume_operations.all(cluster))
        backups = self._catalog.list_cached(cluster) if self._catalog else ()
        repositories = (*backups, *self._holders.list_repositories(cluster))
        listing = self._listings.get(cluster, VolumeInventory())
        inventory = replace(
            listing,
            volumes=recall_resets(listing.volumes, repositories),
            repositories=repositories,
            operations=operations,
            directories=self._usage.list_directories(cluster),
            holders=self._described_holders.get(cluster, ()),
        )
        surveyed = self._surveys.get(cluster)
        if surveyed and surveyed.changes == survey.list_changes(operations):
            return replace(inventory, misplaced=tuple(surveyed.misplaced))
        return inventory

    async def refresh(self, cluster: str) -> VolumeInventory:
        """List a cluster's volumes and repositories. A failed listing keeps its last result. Raises `Missing`."""
        with suppress(Unreachable, Refused):
            await self.open_planner(cluster)
        return await self.get_inventory(cluster)

    async def refresh_holder(self, cluster: str, holder: str) -> None:
        """List a node's copies, and the claims if they may depend on these copies. Raises `FairleadError`."""
        access = await ClusterAccess.open(self._deps, cluster)
        await self._scan_holders(access.state)
        inventory = await self.get_inventory(cluster)
        if not inventory.listed_at and may_have_only_copies(inventory, holder):
            self._listings[cluster] = replace(await access.list_claims(), bucket_error=inventory.bucket_error)

    async def open_planner(self, cluster: str, needs_bucket: bool = True) -> VolumePlanner:
        """Return a planner with a fresh inventory. Raises `FairleadError` if a needed listing fails.

        With `needs_bucket`, the S3 storage must be available if the fleet has one.
        """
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
            if needs_bucket and self._catalog:
                errors.append(error)
        self._listings[cluster] = listing
        self.get_final_copier(cluster).remember(listing)
        await self._scan_holders(access.state)
        await self._deps.store.read(
            lambda stored: check_effects(stored, access.state.cluster, Effect(Request.LIST_VOLUMES))
        )
        if errors:
            raise errors[0]
        inventory = await self.get_inventory(cluster)
        failing = {holder.name for holder in inventory.holders if holder.error}
        return VolumePlanner(
            access,
            replace(
                inventory, repositories=tuple(item for item in inventory.repositories if item.holder not in failing)
            ),
            await self._driver.read_lineage(),
            listed_at,
            has_s3=self._catalog is not None,
            unavailable_copies=tuple(item for item in inventory.repositories if item.holder in failing),
        )

    async def _scan_holders(self, state: ClusterState) -> None:
        await self._holders.scan()
        self._described_holders[state.cluster.name] = self._holders.describe(state)

    async def open_tenant(self, cluster: str, name: str) -> TenantVolumes:
        """Return the filter for a tenant's volumes. Raises `FairleadError` if its namespaces cannot be listed."""
        return await TenantVolumes.open(await ClusterAccess.open(self._deps, cluster), name)

    async def read_readiness(self, cluster: str, operations: Iterable[VolumeOperation]) -> dict[str, dict[str, bool]]:
        """Return the readiness of the pods that operations have interrupted, by claim. Raises `FairleadError`."""
        access = replace(await ClusterAccess.open(self._deps, cluster), listings={})
        interrupting = filter(transitions.has_interrupted_pods, operations)
        return {item.claim: await access.read_readiness(item.target) for item in interrupting}

    async def require_catalog(self, holder: str = "") -> VolumeCatalog:
        """Return the catalog of a node's copies, or else of the fleet's S3 storage. Raises `FairleadError`."""
        if holder:
            return await self._holders.require_catalog(holder)
        bucket = await self._get_bucket() if self._get_bucket else None
        if bucket is None:
            self._catalog = None
            raise Refused(
                "Volume backups require the fleet's S3 storage.",
                "Configure it with `fairlead backup set-s3`, or copy volumes to other servers with "
                "`fairlead volume backup --copy`.",
                reason=Reason.STORAGE_FAILED,
            )
        if self._catalog is None or self._catalog.bucket is not bucket:
            self._catalog = VolumeCatalog(bucket)
        return self._catalog

    def get_final_copier(self, cluster: str) -> FinalCopier:
        """Return the handler of a cluster's deleted volumes."""
        list_current = partial(self._open_planner_for_deletion, cluster)
        copier = FinalCopier(self._deps, list_current, self.require_catalog, self.lock_repository, self.grants)
        return self._final_copiers.setdefault(cluster, copier)

    def interrupt_cleanup(self, path: str) -> None:
        """Stop a repository's running prune, which can hold its lock for hours."""
        self._cleaner.interrupt(path)

    def lock_repository(self, path: str) -> asyncio.Lock:
        """Return the lock that grants exclusive use of a repository."""
        return self._locks.setdefault(path, asyncio.Lock())

    def _lock_directories(self, cluster: str) -> asyncio.Lock:
        """Return the lock that keeps operations from starting while a survey renames directories."""
        return self._locks.setdefault(f"directories/{cluster}", asyncio.Lock())

    async def submit(
        self,
        group: Sequence[VolumeOperation],
        state: ClusterState,
        validate_only: bool = False,
        tenant: TenantVolumes | None = None,
    ) -> None:
        """Store and start a planned group of operations. Any other kind cancels the running backups of its claims.

        With `tenant`, the limits of that tenant's members apply.
        """
        first = group[0]
        request = _REQUESTS.get(first.action, Request.RESTORE_VOLUME)
        check_nodes_adopted(request, state)

        def accept(stored: Repositories) -> list[VolumeOperation]:
            cluster = require_cluster(first.cluster, stored.clusters.get(first.cluster))
            check_effects(stored, cluster, Effect(request))
            drill.check_action_allowed(stored, first.action)
            existing = stored.volume_operations.all(first.cluster)
            if tenant:
                check_request_allowed(group, tenant.select_operations(existing), self._deps.clock.now())
            backups: dict[str, VolumeOperation] = {}
            for operation in group:
                others = [item for item in existing if item.claim == operation.claim]
                check_not_changing(others)
                if operation.action is not VolumeAction.BACKUP:
                    check_plan_current(stored, cluster, operation, others, self._deps.clock.now())
                    for backup in (item for item in others if item.action is VolumeAction.BACKUP):
                        backups |= {item.id: item for item in list_group(existing, backup) if item.is_running}
            if tenant:
                check_backups_cancelable(backups.values())
            return (
                []
                if validate_only
                else [*fail_all(backups.values(), f"Canceled for {first.subject}.", CANCELED), *group]
            )

        async with self._lock_directories(first.cluster):
            await self._driver.commit(accept)

    async def find_copies(self, cluster: str, claim: str) -> None:
        """Survey the disks now if no stored operation keeps a copy of a claim. Raises `FairleadError`.

        The periodic survey records a copy up to a minute after its server has returned or a restore has set it aside.
        """
        for _ in range(MAX_SURVEYS_PER_REQUEST):
            changes = survey.list_changes((await self.get_inventory(cluster)).operations)
            is_recorded = any(item.claim == claim and not item.is_finished for item in changes)
            if is_recorded or not await self._run_survey(cluster):
                return

    async def confirm(
        self, cluster: str, claim: str, principal: str, validate_only: bool = False, ids: Container[str] | None = None
    ) -> list[VolumeOperation]:
        """Start deleting the previous contents that a claim's operations keep, and return those operations.

        `ids` limits them to those of a preview. A survey can have found another copy since.
        """
        access = await ClusterAccess.open(self._deps, cluster)
        check_nodes_adopted(Request.RESTORE_VOLUME, access.state)

        def accept(stored: Repositories) -> list[VolumeOperation]:
            operations = stored.volume_operations.all(cluster)
            check_not_changing(item for item in operations if item.claim == claim)
            confirmed = [item for item in list_confirmed_together(operations, claim) if ids is None or item.id in ids]
            claims = {item.claim for item in confirmed}
            check_not_changing(item for item in operations if item.claim in claims)
            return [replace(item, phase=VolumePhase.DISCARD, principal=principal, error="") for item in confirmed]

        await check_contents_remain(access, unconfirmed := await self._deps.store.read(accept))
        if validate_only:
            return unconfirmed
        return await self._driver.commit(lambda stored: [item for item in accept(stored) if item in unconfirmed])

    async def cancel(self, operation_id: str, principal: str, is_member: bool = False) -> list[VolumeOperation]:
        """Roll back a running operation and its group. Raises `Refused` after its point of no return."""

        def accept(stored: Repositories) -> list[VolumeOperation]:
            operation = stored.volume_operations.get(operation_id)
            if operation is None or not operation.is_running or operation.phase in transitions.UNSTOPPABLE_PHASES:
                raise Refused(
                    "The volume operation can no longer be canceled.",
                    "Run `fairlead volume ls` to see its state.",
                    reason=Reason.OPERATION_IN_PROGRESS,
                )
            canceled = fail_all(read_running_group(stored, operation), f"Canceled by {principal}.", CANCELED)
            return [replace(item, pauses_tenant=bool(item.tenant) and not is_member) for item in canceled]

        return await self._driver.commit(accept)

    async def _run_rounds(self) -> None:
        while True:
            clusters = await self._deps.store.read(lambda stored: stored.clusters.all())
            for name in self._listings.keys() - {cluster.name for cluster in clusters}:
                del self._listings[name]
                self._surveys.pop(name, None)
                self._final_copiers.pop(name, None)
                self._described_holders.pop(name, None)
            self._usage.keep_only({cluster.name for cluster in clusters})
            for name in (cluster.name for cluster in clusters):
                self._ensure_task(f"back up the volumes of cluster {name}", partial(self._visit, name, self._run_round))
                self._ensure_task(f"survey the disks of cluster {name}", partial(self._visit, name, self._survey_disks))
                self._ensure_task(f"measure the volumes of cluster {name}", partial(self._visit, name, self.measure))
                self._ensure_task(f"copy the deleted volumes of {name}", partial(self._visit, name, self._copy_deleted))
            self._ensure_task("prune volume backups", self._clean_repositories)
            self._ensure_task("prune volume copies", self._clean_copies)
            await asyncio.sleep(ROUND_SECONDS)

    def _ensure_task(self, name: str, work: Work) -> None:
        if name not in self._tasks:
            self._tasks[name] = self._background.supervise(name, work)
            self._tasks[name].add_done_callback(lambda _: self._tasks.pop(name))

    async def _visit(self, name: str, work: Callable[[Cluster], Awaitable[None]]) -> None:
        """Run `work` on the current record of a cluster, which can change or disappear before a restart."""
        if cluster := await self._deps.store.read(lambda stored: stored.clusters.get(name)):
            await work(cluster)

    async def _run_round(self, cluster: Cluster) -> None:
        """Resume the operations that have no task, delete the obsolete records, and start what is due."""
        inventory = await self.get_inventory(cluster.name)
        now = self._deps.clock.now()
        self._driver.resume(inventory.operations)

        schedule = transitions.get_volume_schedule(cluster)
        obsolete = transitions.list_obsolete_operations(inventory.operations, now)
        if schedule:
            backups = inventory.select_s3_backups()
            obsolete = [item for item in obsolete if not volume_schedule.needs_backup_after(backups, item, now)]
        if obsolete:
            await self._deps.store.write(partial(_remove_operations, operations=obsolete))

        if schedule:
            # The inventory has the errors of listings, and a conflict only delays a backup.
            with suppress(FairleadError):
                await self._start_due_backups(cluster.name, schedule, inventory.operations, now)
        if any(volume.node for volume in inventory.volumes):
            with suppress(FairleadError):
                await self._start_due_copies(cluster.name)
        await self._discard_expired(cluster.name, inventory.operations, now)

    async def _discard_expired(self, cluster: str, operations: Sequence[VolumeOperation], now: float) -> None:
        """Confirm the restores of projects after a week. A clock that jumps forward must not end that week."""
        waiting = [item for item in operations if item.expires and item.phase is VolumePhase.AWAIT_CONFIRMATION]
        if not waiting:
            return
        clock = await self._deps.store.read(lambda stored: stored.expiry_clock.get())
        cutoff = clock.advance_to(now).time - UNUSED_SECONDS
        expired = {item.id: item.claim for item in waiting if item.updated_at <= cutoff and not item.error}
        for claim in set(expired.values()):
            with suppress(FairleadError):  # A partner has confirmed it, or the next round tries again.
                await self.confirm(cluster, claim, CONTROLLER, ids=expired)

    async def _start_due_copies(self, cluster: str) -> None:
        """Start the due copies. The claims are listed only if the last listing shows that one could start."""
        access = await ClusterAccess.open(self._deps, cluster)
        await self._scan_holders(access.state)
        before_listing = await self.get_inventory(cluster)
        if access.is_drill or not list_due_copies(access.state.cluster, before_listing, self._deps.clock.now()):
            return
        planner = await self.open_planner(cluster, needs_bucket=False)
        for group in await plan_due_copies(planner, before_listing.operations, self._deps.clock.now()):
            await self.submit(group, planner.access.state)

    async def _start_due_backups(
        self, cluster: str, schedule: VolumeBackupSettings, before_listing: Sequence[VolumeOperation], now: float
    ) -> None:
        planner = await self.open_planner(cluster)
        for group in await plan_due_backups(planner, schedule, before_listing, now):
            await self.submit(group, planner.access.state)

    async def measure(self, cluster: Cluster) -> None:
        """Update the sizes of a cluster's local volumes, and the listing that names their claims."""
        previous = self._listings.setdefault(cluster.name, VolumeInventory())
        if is_restoring(cluster):  # the restore can bind a released directory again
            previous = replace(previous, listed_at=0.0)
            self._listings[cluster.name] = previous
        before = self._usage.list_directories(cluster.name)
        try:
            listing = await self._usage.run_round(cluster, previous)
        except FairleadError as error:  # the next round tries again
            listing = replace(previous, cluster_error=str(error))
        surveyed = self._surveys.get(cluster.name)
        if surveyed and survey.has_lost_directory(previous.volumes, before, self._usage.list_directories(cluster.name)):
            surveyed.interval = 0.0
        # A planner can have stored a newer listing, from which it plans.
        if listing and self._listings.get(cluster.name) is previous:
            self._listings[cluster.name] = replace(listing, bucket_error=previous.bucket_error)

    async def _survey_disks(self, cluster: Cluster) -> None:
        name = cluster.name
        if not survey.may_have_volumes(cluster, self._listings.get(name, VolumeInventory())):
            self._surveys.pop(name, None)
            return
        with suppress(FairleadError):  # the next round tries again
            operations = (await self.get_inventory(name)).operations
            previous = self._surveys.get(name)
            if not (previous and previous.is_current(await ClusterAccess.open(self._deps, name), operations)):
                await self._run_survey(name)

    async def _run_survey(self, name: str) -> bool:
        """Survey and repair a cluster's disks. Return whether another survey could record more copies."""
        operations = (await self.get_inventory(name)).operations
        planner = await self.open_planner(name, needs_bucket=False)
        check_nodes_adopted(Request.RESTORE_VOLUME, planner.access.state)
        findings = await survey.survey_disks(planner)

        def is_unchanged(stored: Repositories) -> bool:
            check_effects(stored, require_cluster(name, stored.clusters.get(name)), Effect(Request.RESTORE_VOLUME))
            return survey.list_changes(stored.volume_operations.all(name)) == survey.list_changes(operations)

        async with self._lock_directories(name):
            if not await self._deps.store.read(is_unchanged):
                return True
            try:
                await survey.repair_disks(planner.access, findings)
            except FairleadError as error:
                _log.warning("cannot set aside an outdated volume directory", error=error.message)
                findings.interval = survey.FOLLOW_UP_SECONDS
            if findings.recoveries:
                await self._driver.commit(
                    lambda stored: survey.list_own_recoveries(stored, findings) if is_unchanged(stored) else []
                )
        self._surveys[name] = findings
        return bool(findings.recoveries) or findings.interval == 0

    async def _copy_deleted(self, cluster: Cluster) -> None:
        if cluster.phase is ClusterPhase.ACTIVE:
            try:
                access = await ClusterAccess.open(self._deps, cluster.name)
                await self.get_final_copier(cluster.name).run_round(access, await self.get_inventory(cluster.name))
            except FairleadError as error:  # the next round tries again
                _log.warning("cannot copy or discard deleted volumes", cluster=cluster.name, error=error.message)

    async def _open_planner_for_deletion(self, cluster: str) -> VolumePlanner:
        """Return a planner with a fresh inventory. Raises `FairleadError` if a restore forbids deleting data now."""
        planner = await self.open_planner(cluster, needs_bucket=False)
        check_nodes_adopted(Request.DELETE_BACKUPS, planner.access.state)
        await self._deps.store.read(
            lambda stored: check_effects(stored, planner.access.state.cluster, Effect(Request.DELETE_BACKUPS))
        )
        return planner

    async def _clean_repositories(self) -> None:
        with suppress(FairleadError):  # the bucket's errors have their own warning
            catalog = await self.require_catalog()
            await self._cleaner.run_round(catalog, await self._driver.read_lineage(), self._deps.clock.now())

    async def _clean_copies(self) -> None:
        await self._holders.scan(survey.INTERVAL_SECONDS)

        async def list_current(cluster: str) -> VolumeInventory:
            await self._holders.scan(0)  # The copy that replaces another one must still exist.
            return (await self._open_planner_for_deletion(cluster)).inventory

        for catalog in self._holders.list_available_catalogs():
            await self._cleaner.run_round(catalog, "", self._deps.clock.now())
        await CopyCleaner(self._deps, self._holders, self.lock_repository, self.get_inventory, list_current).run_round()


def _remove_operations(stored: Repositories, operations: Iterable[VolumeOperation]) -> None:
    for operation in operations:
        stored.volume_operations.remove(operation.id)
