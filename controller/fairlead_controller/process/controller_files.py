"""Opens the controller's data outside the database: images, snapshot copies and backups in S3."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from fairlead_controller.backups.objects.encrypted import Header
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.fleet_state.disk_reserve import DiskReserve, get_default_reserve, read_controller_reserve
from fairlead_controller.image_recovery.records import open_recorded_images
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.disk_usage import ControllerDisk
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.process.image_sync import ImageSync
from fairlead_controller.process.s3_backups import S3Backups
from fairlead_controller.process.shared_dir import SharedDir, claim_shared_dir, lock_images
from fairlead_controller.reconcile.pinned_images import list_pinned_images
from fairlead_controller.store.sqlite.backup import CopyableStore, DiskUsageMonitor
from fairlead_controller.wiring.ports import Clock


@dataclass(frozen=True)
class ControllerFiles:
    """The parts of the controller that store files."""

    images: StoredImages
    storages: FleetSnapshotStorages
    s3_backups: S3Backups
    read_disk_usage: Callable[[], Awaitable[ControllerDisk]]


async def open_controller_files(
    stack: AsyncExitStack,
    store: CopyableStore,
    data_dir: Path,
    shared: SharedDir,
    fleet_id: str,
    clock: Clock,
    check_lease: Callable[[], None],
) -> ControllerFiles:
    """Load the images and open the storages until `stack` is closed. Only the leader may call this.

    `check_lease()` raises once another controller may be the leader. Raises `FairleadError`.
    """
    key = await store.read_backup_key()
    fleet = await store.read(lambda repositories: repositories.fleets.get())
    owner_id = fleet.owner_id if fleet else fleet_id
    header = Header(key.id, key.salt).encode()
    await asyncio.to_thread(claim_shared_dir, data_dir, shared.path, owner_id, check_lease, header)
    stack.enter_context(lock_images(shared))
    read_reserve = await asyncio.to_thread(_choose_reserve, store, data_dir, shared.path)
    images = StoredImages(
        shared.path / IMAGES_DIR,
        clock.now,
        read_pinned_builds=lambda: store.read(list_pinned_images),
        check_lease=check_lease,
        read_reserve=read_reserve,
    )
    stack.push_async_callback(images.close)
    await open_recorded_images(images, store)
    storages = FleetSnapshotStorages(store, shared.path, fleet_id, key, check_lease, read_reserve)
    stack.callback(storages.close)
    await storages.open()
    image_sync = ImageSync(images, check_lease, has_standbys=bool(shared.id))
    s3_backups = S3Backups(store, storages, images, data_dir, clock, image_sync)
    return ControllerFiles(images, storages, s3_backups, DiskUsageMonitor(data_dir, shared.path).read)


def _choose_reserve(store: CopyableStore, data_dir: Path, shared_dir: Path) -> Callable[[], Awaitable[DiskReserve]]:
    """Return the reader of the shared directory's reserve. A kubelet does not watch a network share."""
    if shared_dir.stat().st_dev != data_dir.stat().st_dev:
        return get_default_reserve
    return partial(store.read, read_controller_reserve)
