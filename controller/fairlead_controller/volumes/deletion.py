"""Deletes unused repositories from the bucket and from nodes at a user's request.

A deletion stores no state, and can stop anywhere. It first empties the repository's record, so that no restore selects
a partly deleted backup. It then deletes snapshots, indexes and data, in that order. The repository thus stays valid,
because an etcd restore can bring its volume back. The record proves that Fairlead created the repository, and lets a
repeated request find it, so it stays until the data is gone. The repository's lock excludes all operations.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from fairlead_controller.backups.storages import Bucket, FleetBucket
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.backups.volumes import VolumeInventory, VolumeRepository
from fairlead_controller.plan.operations.conflicts import Request, check_nodes_adopted
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.volumes.expiry.deletion_policy import DeletionPolicy, UnusedCause, check_not_in_use
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import run_shielded

MAX_CONCURRENT_DELETES = 8
_RESTIC_FILE = re.compile(r"config|(data/[0-9a-f]{2}|index|keys|locks|snapshots)/[0-9a-f]{64}")


@dataclass(frozen=True)
class UnusedRepository:
    """A repository with its size in the bucket, and the number of restic snapshots that its record does not list."""

    record: VolumeRepository
    bucket: Bucket
    cause: UnusedCause
    stored_bytes: int
    other_snapshots: int


@dataclass
class DeletionPlan:
    """The selected repositories that are deleted, and those that must stay."""

    deleted: list[UnusedRepository] = field(default_factory=list)
    refusals: list[tuple[UnusedRepository, Refused]] = field(default_factory=list)


@dataclass(frozen=True)
class RepositoryDeleter:
    """Plans and runs deletions for one cluster, which may no longer exist. Raises `FairleadError`."""

    store: Store
    manager: VolumeManager
    bucket: FleetBucket | None
    cluster: str

    async def plan(self, claim: str, volume: str, before_restore: bool, now: float) -> DeletionPlan:
        """Return the unused repositories of a claim and a PersistentVolume. An empty name matches all."""
        policy = await self._read_policy(now)
        selected = {
            record.path: record
            for record in policy.inventory.repositories
            if claim in ("", record.volume.claim) and volume in ("", record.volume.name)
        }
        plan = DeletionPlan()
        for _, record in sorted(selected.items()):
            if cause := policy.find_cause(record):
                unused = await self._measure(record, cause)
                try:
                    policy.check_deletion(record, before_restore)
                    plan.deleted.append(unused)
                except Refused as error:
                    plan.refusals.append((unused, error))
        if claim and selected and not (plan.deleted or plan.refusals):
            raise Refused(
                f"Cannot delete the backups of {claim}: they belong to the PVC's current volume.",
                "Delete the PVC first, or lower the retention in `spec.backups.volumes`.",
                reason=Reason.VOLUME_BACKUP_NEEDED,
            )
        return plan

    async def delete(self, record: VolumeRepository) -> None:
        """Delete a planned repository, unless it has changed or come into use. Files that are not restic's stay."""
        catalog = await self.manager.require_catalog(record.holder)
        self.manager.interrupt_cleanup(record.path)
        async with self.manager.lock_repository(record.path):
            try:
                current = await catalog.read(record.path)
            except Missing:
                return  # a concurrent request has deleted it
            if current.backups != record.backups:
                raise Refused(
                    f"The backups of {record.volume.claim} have changed during the request, and were kept.",
                    "Run the command again.",
                    reason=Reason.PLAN_CHANGED,
                )
            await self.store.read(self._check_conflicts)
            check_not_in_use(record, (await self.manager.get_inventory(self.cluster)).operations)
            if record.holder:
                await catalog.delete_copies(record.path)
                return
            files = await _list_files(catalog, record.path)
            # If the bucket or a takeover forbids deletions, the backups must stay listed.
            await catalog.bucket.unencrypted.delete(f"{record.path}/deletion-check")
            emptied = VolumeRepository(
                record.path, record.volume, preliminary_ids=_list_ids(record), is_damaged=record.is_damaged
            )
            await catalog.write(emptied)
            for kind in ("snapshots/", "index/", "data/", "locks/"):
                await _delete_files(catalog, record.path, [name for name in files if name.startswith(kind)])
            await run_shielded(
                _delete_empty(catalog, record.path, [name for name in files if name.startswith("keys/")])
            )

    async def _read_policy(self, now: float) -> DeletionPolicy:
        """Read everything again. A failed listing raises, because it does not prove that a claim is deleted."""
        if self.bucket and self.bucket.settings.is_read_only:
            raise Refused(
                "A recovery drill cannot delete backups.",
                "Run the command on the original controller.",
                reason=Reason.DRILL_READ_ONLY,
            )
        await self.store.read(self._check_conflicts)
        cluster, fleet = await self.store.read(lambda stored: (stored.clusters.get(self.cluster), stored.fleets.get()))
        if self.bucket:
            catalog = await self.manager.require_catalog()
            catalog.expire_scan(self.cluster)
            await catalog.scan(self.cluster, now)
        inventory = VolumeInventory(repositories=(await self.manager.get_inventory(self.cluster)).repositories)
        if cluster:
            planner = await self.manager.open_planner(self.cluster)
            check_nodes_adopted(Request.DELETE_BACKUPS, planner.access.state)
            inventory = planner.inventory
        lineage = fleet.lineage if fleet else ""
        other_writer_at = await self.bucket.read_other_writer_time(lineage) if self.bucket else 0.0
        return DeletionPolicy(self.cluster, cluster is not None, inventory, lineage, other_writer_at, now)

    def _check_conflicts(self, stored: Repositories) -> None:
        check_effects(stored, stored.clusters.get(self.cluster), Effect(Request.DELETE_BACKUPS))

    async def _measure(self, record: VolumeRepository, cause: UnusedCause) -> UnusedRepository:
        catalog = await self.manager.require_catalog(record.holder)
        files = await _list_files(catalog, record.path)
        snapshots = {name.removeprefix("snapshots/") for name in files if name.startswith("snapshots/")}
        return UnusedRepository(
            record, catalog.bucket, cause, sum(files.values()), len(snapshots.difference(_list_ids(record)))
        )


async def _list_files(catalog: VolumeCatalog, path: str) -> dict[str, int]:
    """Return the sizes of restic's files, by their names within the repository."""
    objects = catalog.bucket.files.iter_objects(f"{path}/")
    sizes = {item.name.removeprefix(f"{path}/"): item.size async for item in objects}
    return {name: size for name, size in sizes.items() if _RESTIC_FILE.fullmatch(name)}


async def _delete_files(catalog: VolumeCatalog, path: str, names: Sequence[str]) -> None:
    """Delete files in batches. A batch always ends before the lock is released."""

    async def delete_batch(batch: Sequence[str]) -> None:
        requests = (catalog.bucket.unencrypted.delete(f"{path}/{name}") for name in batch)
        for error in await asyncio.gather(*requests, return_exceptions=True):
            if error:
                raise error

    for start in range(0, len(names), MAX_CONCURRENT_DELETES):
        await run_shielded(delete_batch(names[start : start + MAX_CONCURRENT_DELETES]))


async def _delete_empty(catalog: VolumeCatalog, path: str, keys: Sequence[str]) -> None:
    """Delete a repository's last files in the reverse order of their creation, from which a backup can resume."""
    await catalog.delete(path)
    await _delete_files(catalog, path, ["config"])
    await _delete_files(catalog, path, keys)


def _list_ids(record: VolumeRepository) -> tuple[str, ...]:
    return (*record.preliminary_ids, *(backup.id for backup in record.backups))
