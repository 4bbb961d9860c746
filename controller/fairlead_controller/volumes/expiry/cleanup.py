"""Removes expired data and the leftovers of failed attempts from the bucket, in the background.

The records in the bucket say what is due (see `garbage`), so a cleanup needs no schedule, node or cluster. One
repository in S3 and one on a node are cleaned at a time, each under its lock. A repository with a running operation is
skipped, because a retry reuses the uploads. A backup waits for a running cleanup. Any other operation interrupts it,
which is safe at any point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field, replace

import structlog

from fairlead_controller.backups.objects.outages import Patience, use_patience
from fairlead_controller.backups.storages import FleetBucket
from fairlead_controller.fleet_state.disk_reserve import DiskReserve, read_controller_reserve
from fairlead_controller.model.backups.volumes import VolumeRepository
from fairlead_controller.store.port import Store
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, get_repository_path
from fairlead_controller.volumes.repositories.damage import list_repository_paths
from fairlead_controller.volumes.repositories.garbage import delete_snapshots
from fairlead_controller.volumes.repositories.prune import prune_repository
from fairlead_wire.errors import FairleadError

MAX_OUTAGE_SECONDS = 900.0
FIRST_RETRY_SECONDS = 300.0
MAX_RETRY_SECONDS = 86_400.0
"""Retries slow down, because each can read the whole repository."""
_DEFAULT_RESERVE = DiskReserve()
_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class _Retry:
    delay: float = 0.0
    due_at: float = 0.0


@dataclass
class RepositoryCleaner:
    """Cleans the repositories of the controller's own lineage. `lock` waits for exclusive use of one."""

    store: Store
    lock: Callable[[str], AbstractAsyncContextManager[object]]
    _scanned: VolumeCatalog | None = None
    _running: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _retries: dict[str, _Retry] = field(default_factory=dict)

    async def run_round(self, catalog: VolumeCatalog, lineage: str, now: float) -> None:
        """Clean each repository that is due. Raises `FairleadError` if the bucket cannot be listed."""
        if self._scanned is not catalog and isinstance(catalog.bucket, FleetBucket):
            for cluster in await catalog.bucket.files.list_directories("volumes"):
                await catalog.scan(cluster, now)
            self._scanned = catalog
        for record in catalog.list_all_cached():
            first_path = get_repository_path(record.cluster, record.volume, lineage, record.holder)
            is_own = record.path in list_repository_paths(first_path)
            is_due = self._retries.get(record.path, _Retry()).due_at <= asyncio.get_running_loop().time()
            if is_own and is_due and record.needs_cleanup and not await self._is_in_use(record):
                try:
                    async with asyncio.TaskGroup() as group:
                        self._running[record.path] = group.create_task(self._clean(catalog, record))
                finally:
                    self._running.pop(record.path, None)

    def interrupt(self, path: str) -> None:
        """Cancel the running cleanup of a repository. A later round repeats it."""
        if task := self._running.pop(path, None):
            task.cancel()

    async def _is_in_use(self, record: VolumeRepository) -> bool:
        operations = await self.store.read(lambda stored: stored.volume_operations.all(record.cluster))
        return any(item.is_running and item.repository == record.path for item in operations)

    async def _clean(self, catalog: VolumeCatalog, record: VolumeRepository) -> None:
        async with self.lock(record.path):
            if await self._is_in_use(record):
                return
            previous = self._retries.pop(record.path, _Retry())
            reserve = await self.store.read(read_controller_reserve)
            try:
                with use_patience(Patience(MAX_OUTAGE_SECONDS)):
                    await clean_repository(catalog, record.path, reserve)
            except FairleadError as error:
                _log.warning("cannot delete unused backup data", repository=record.path, error=error.message)
                delay = min(MAX_RETRY_SECONDS, max(FIRST_RETRY_SECONDS, 2 * previous.delay))
                self._retries[record.path] = _Retry(delay, asyncio.get_running_loop().time() + delay)
                with suppress(FairleadError):
                    await catalog.write(replace(await catalog.read(record.path), cleanup_error=str(error)))


async def clean_repository(catalog: VolumeCatalog, path: str, reserve: DiskReserve = _DEFAULT_RESERVE) -> None:
    """Delete the leftover snapshots and the unused data of a repository that no operation uses."""
    record = await catalog.read(path)
    if record.needs_cleanup:
        record = await delete_snapshots(catalog, record, record.preliminary_ids)
        await catalog.write(replace(record, needs_prune=True))
        record = await prune_repository(catalog.bucket, record, reserve) or record
        await catalog.write(replace(record, needs_prune=False, preliminary_bytes=0, cleanup_error=""))
