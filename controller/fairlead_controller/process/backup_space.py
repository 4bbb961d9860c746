"""Deletes old database backups early, so that the next backup fits above the kubelet's eviction threshold.

A backup is never refused, because the fleet depends on it. Backups may use the reserve's margin, unlike snapshots and
images.
"""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import structlog

from fairlead_controller.fleet_state.disk_reserve import DiskReserve, read_controller_reserve
from fairlead_controller.store.port import Store
from fairlead_controller.store.sqlite.backup import list_superseded_backups
from fairlead_wire.protocol.disk_margin import MIN_MARGIN_BYTES

_log = structlog.get_logger(__name__)

GUARANTEED_BYTES = 64 << 20
"""Old backups of this total size always stay, because deleting them would not relieve a disk."""


async def free_backup_space(store: Store, data_dir: Path, now: float) -> None:
    """Delete the oldest automatic backups while the disk is short of space. The newest of each kind stays."""
    try:
        sizes = await asyncio.to_thread(_measure_superseded, data_dir, now)
        if sum(sizes.values()) > GUARANTEED_BYTES:
            await asyncio.to_thread(_delete_oldest, sizes, await store.read(read_controller_reserve))
    except OSError as error:  # the next backup reports a lasting fault
        _log.debug("cannot check the space for database backups", error=str(error))


def _measure_superseded(data_dir: Path, now: float) -> dict[Path, int]:
    return {path: path.stat().st_size for path in list_superseded_backups(data_dir, now)}


def _delete_oldest(sizes: dict[Path, int], reserve: DiskReserve) -> None:
    remaining_bytes = sum(sizes.values())
    next_backup_bytes = max(sizes.values())
    for path, size in sizes.items():
        disk = shutil.disk_usage(path.parent)
        required_bytes = reserve.compute_threshold_bytes(disk.total) + MIN_MARGIN_BYTES + next_backup_bytes
        if disk.free >= required_bytes or remaining_bytes <= GUARANTEED_BYTES:
            return
        path.unlink(missing_ok=True)
        remaining_bytes -= size
        _log.warning("deleted an old database backup, because the disk is short of space", path=str(path))
