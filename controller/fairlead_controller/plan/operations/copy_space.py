"""Decides which copies a node drops to make room for the next ones."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from fairlead_controller.model.backups.volumes import CopyHolder, VolumeBackup, VolumeInventory, VolumeRepository
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_placement import (
    estimate_size,
    find_current_repository,
    get_copy_schedule,
    list_candidates,
    wants_copies,
)
from fairlead_controller.plan.operations.copy_retention import list_essential_copies, rank_copy

CONCURRENT_COPIES = 2
RECENT_COPIES = 3
"""The number of copies whose uploads predict the next one."""

_Instant = list[tuple[VolumeRepository, VolumeBackup]]


def list_surplus_copies(
    cluster: Cluster, inventory: VolumeInventory, holder: CopyHolder
) -> dict[str, list[VolumeBackup]]:
    """Return the least valuable copies whose space the next copies need, by repository."""
    records = [item for item in inventory.repositories if item.holder == holder.name and item.backups]
    busy = {item.repository for item in inventory.operations if item.is_running}
    if not _may_be_short(inventory, holder, records, busy):
        return {}
    instants = _list_droppable(inventory, records, busy)
    # No history is dropped for a volume that would not fit anyway.
    attainable_bytes = holder.room_bytes + sum(map(_measure_instant, instants))
    needs = sorted(size for size in _list_needs(cluster, inventory, holder) if size <= attainable_bytes)
    missing_bytes = sum(needs[-CONCURRENT_COPIES:]) - holder.room_bytes
    surplus = defaultdict(list)
    for instant in instants:
        if missing_bytes > 0:
            missing_bytes -= _measure_instant(instant)
            for record, copy in instant:
                surplus[record.path].append(copy)
    return dict(surplus)


def _may_be_short(
    inventory: VolumeInventory, holder: CopyHolder, records: Sequence[VolumeRepository], busy: set[str]
) -> bool:
    """Return whether a node may lack room. Until a prune, its free space does not show the last deletions."""
    sizes = (*(item.used_bytes for item in inventory.directories), *(item.backups[0].disk_bytes for item in records))
    awaits_prune = any(record.needs_cleanup and record.path not in busy for record in records)
    return holder.room_bytes < CONCURRENT_COPIES * max(sizes, default=0) and not awaits_prune


def _list_droppable(inventory: VolumeInventory, records: Sequence[VolumeRepository], busy: set[str]) -> list[_Instant]:
    """Return the instants of which no copy must stay, least valuable first."""
    needed = {_identify(item.backup) for item in inventory.operations if item.backup and item.is_running}
    instants = defaultdict(list)
    for record in records:
        stays_whole = record.is_suspect or record.path in busy
        needed.update(map(_identify, record.backups if stays_whole else list_essential_copies(record.backups)))
        for copy in record.backups:
            instants[_identify(copy)].append((record, copy))
    droppable = (items for key, items in instants.items() if key not in needed)
    return sorted(droppable, key=lambda items: max(rank_copy(copy, record.backups) for record, copy in items))


def _identify(copy: VolumeBackup) -> str:
    return copy.group or copy.id


def _measure_instant(instant: _Instant) -> int:
    return sum(_measure_copy(copy) for _, copy in instant)


def _measure_copy(copy: VolumeBackup) -> int:
    return copy.uploaded_bytes or copy.disk_bytes


def _list_needs(cluster: Cluster, inventory: VolumeInventory, holder: CopyHolder) -> Iterator[int]:
    """Yield the expected size of each volume's next upload to a node."""
    copies = inventory.select_copies()
    for volume in inventory.volumes if get_copy_schedule(cluster) else ():
        if not wants_copies(cluster, volume):
            continue
        record = find_current_repository(inventory, [volume])
        roomiest = max(list_candidates(inventory, volume), key=lambda item: item.room_bytes, default=None)
        if holder.name != (record.holder if record else roomiest and roomiest.name):
            continue
        attempt = copies.find_last_attempt(volume)
        if record is None or (attempt and attempt.error):
            yield estimate_size(inventory, [volume])
        else:  # The first copy has uploaded everything.
            yield max(map(_measure_copy, record.backups[:-1][:RECENT_COPIES]), default=0)
