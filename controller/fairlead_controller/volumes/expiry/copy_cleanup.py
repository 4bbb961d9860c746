"""Deletes the copies on nodes that are replaced, unused or surplus. `plan.operations.copy_expiry` decides which."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.model.backups.volumes import VolumeBackup, VolumeInventory, VolumeRepository, get_holder
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.event import Event
from fairlead_controller.plan.operations.copy_expiry import (
    UNUSED_SECONDS,
    CopyUse,
    is_proven_deleted,
    judge_repository,
)
from fairlead_controller.plan.operations.copy_space import list_surplus_copies
from fairlead_controller.volumes.repositories.holders import CopyHolders
from fairlead_wire.errors import FairleadError


@dataclass(frozen=True)
class CopyCleaner:
    """`list_current` returns a new listing of a cluster, or raises `FairleadError`. `lock` locks a repository."""

    deps: BackupDependencies
    holders: CopyHolders
    lock: Callable[[str], AbstractAsyncContextManager[object]]
    get_inventory: Callable[[str], Awaitable[VolumeInventory]]
    list_current: Callable[[str], Awaitable[VolumeInventory]]

    async def run_round(self) -> None:
        """Mark, unmark and delete the repositories that are due. A cached listing only selects them."""
        records = self.holders.list_repositories()
        for name in sorted({record.cluster for record in records}):
            with suppress(FairleadError):  # The next round tries again.
                await self._free_space(name)
                await self._clean_cluster(name)

    async def _free_space(self, name: str) -> None:
        """Expire old copies on the nodes that are short of space. `expiry.cleanup` then deletes their data."""
        cluster = await self.deps.store.read(lambda stored: stored.clusters.get(name))
        if cluster is None or not _find_surplus(cluster, await self.get_inventory(name)):
            return
        await self.holders.scan(0)  # A prune can have freed space since the last scan.
        room = self.holders.describe(await self.deps.reconciler.read_state(cluster))
        for path, surplus in _find_surplus(cluster, replace(await self.get_inventory(name), holders=room)).items():
            catalog = await self.holders.require_catalog(get_holder(path))
            async with self.lock(path):
                record = await catalog.read(path)
                if not record.expire(surplus).backups:
                    await self._delete_whole(cluster, record)
                    continue
                await catalog.write(record := record.expire(surplus))
            oldest = datetime.fromtimestamp(min(item.created_at for item in record.backups), UTC)
            message = (
                f"Deleted {len(surplus)} of the copies of volume {record.volume.claim}, because {record.holder} is "
                f"short of space. Its oldest copy is now from {oldest:%Y-%m-%d %H:%M} UTC."
            )
            await self._record_deletion(record, message)

    async def _delete_whole(self, cluster: Cluster, record: VolumeRepository) -> None:
        """Delete the locked repository of a deleted volume, unless a new listing shows that it is needed."""
        if is_proven_deleted(cluster, await self.list_current(cluster.name), record):
            await (await self.holders.require_catalog(record.holder)).delete_copies(record.path)
            message = f"Deleted all copies of volume {record.volume.claim}, because {record.holder} is short of space."
            await self._record_deletion(record, message)

    async def _clean_cluster(self, name: str) -> None:
        cluster = await self.deps.store.read(lambda stored: stored.clusters.get(name))
        inventory = await self.get_inventory(name)
        now = self.deps.clock.now()
        # A clock that jumps forward must not end the week.
        cutoff = (await self.deps.store.read(lambda stored: stored.expiry_clock.get())).advance_to(
            now
        ).time - UNUSED_SECONDS
        failing = {holder.name for holder in inventory.holders if holder.error}
        records = (item for item in inventory.select_copies().repositories if item.holder not in failing)
        for record in [item for item in records if self._is_due(cluster, inventory, item, cutoff)]:
            catalog = await self.holders.require_catalog(record.holder)
            async with self.lock(record.path):
                inventory = await (self.list_current(name) if cluster else self.get_inventory(name))
                current = await catalog.read(record.path)
                if not self._is_due(cluster, inventory, current, cutoff):
                    continue
                use = judge_repository(cluster, inventory, current, self.deps.clock.now())
                if use is CopyUse.NEEDED:
                    await catalog.write(replace(current, unused_since=0.0))
                elif use is CopyUse.UNUSED and not current.unused_since:
                    await catalog.write(replace(current, unused_since=self.deps.clock.now()))
                else:
                    await catalog.delete_copies(current.path)
                    cause = (
                        "a newer copy is verified" if use is CopyUse.REPLACED else "they have been unused for a week"
                    )
                    message = f"Deleted the copies of volume {record.volume.claim} on {record.holder}, because {cause}."
                    await self._record_deletion(current, message)

    def _is_due(
        self, cluster: Cluster | None, inventory: VolumeInventory, record: VolumeRepository, cutoff: float
    ) -> bool:
        match judge_repository(cluster, inventory, record, self.deps.clock.now()):
            case CopyUse.NEEDED:
                return bool(record.unused_since)
            case CopyUse.UNUSED:
                return not record.unused_since or record.unused_since <= cutoff
            case CopyUse.REPLACED:
                return True

    async def _record_deletion(self, record: VolumeRepository, message: str) -> None:
        event = Event("volume-copies-deleted", message, record.cluster, record.holder)
        await self.deps.store.write(lambda stored: stored.events.append(event, self.deps.clock.now()))
        self.deps.feed.publish("events")


def _find_surplus(cluster: Cluster, inventory: VolumeInventory) -> dict[str, list[VolumeBackup]]:
    used = {record.holder for record in inventory.repositories}
    holders = (item for item in inventory.holders if item.name in used and not item.error)
    return dict(pair for holder in holders for pair in list_surplus_copies(cluster, inventory, holder).items())
