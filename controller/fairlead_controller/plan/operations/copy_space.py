"""Decides which copies a node drops to make room for the next ones.

The order is: the older copies of deleted volumes, the manual and hourly copies of the other volumes, the whole
repositories of deleted volumes, and then the daily copies and those from before a change.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence

from fairlead_controller.model.backups.volumes import CopyHolder, VolumeBackup, VolumeInventory, VolumeRepository
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_expiry import is_proven_deleted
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
_DAILY_RANK = 3
"""The value of a daily copy in `rank_copy`."""

_Instant = list[tuple[VolumeRepository, VolumeBackup]]


def list_surplus_copies(
    cluster: Cluster, inventory: VolumeInventory, holder: CopyHolder
) -> dict[str, list[VolumeBackup]]:
    """Return the least valuable copies whose space the next copies need, by repository.

    Only the repository of a deleted volume can lose all its copies.
    """
    records = [item for item in inventory.repositories if item.holder == holder.name and item.backups]
    busy = {item.repository for item in inventory.operations if item.is_running}
    if not _may_be_short(inventory, holder, records, busy):
        return {}
    deleted = {item.path: item for item in records if is_proven_deleted(cluster, inventory, item)}
    instants = sorted(_list_droppable(inventory, records, busy), key=lambda item: _rank_instant(item, deleted))
    # No history is dropped for a volume that would not fit anyway.
    attainable_bytes = holder.room_bytes + sum(map(_measure_instant, instants))
    attainable_bytes += sum(map(_measure_repository, deleted.values()))
    needs = sorted(size for size in _list_needs(cluster, inventory, holder) if size <= attainable_bytes)
    missing_bytes = sum(needs[-CONCURRENT_COPIES:]) - holder.room_bytes
    cheap = (item for item in instants if _rank_instant(item, deleted)[0] < _DAILY_RANK)
    # The next round shows whether any other copy must still be dropped.
    if repositories := list(_select_oldest(deleted.values(), missing_bytes - sum(map(_measure_instant, cheap)))):
        return {item.path: list(item.backups) for item in repositories}
    return _select_copies(instants, missing_bytes)


def _select_copies(instants: Iterable[_Instant], missing_bytes: int) -> dict[str, list[VolumeBackup]]:
    """Return the copies of the first instants whose space is enough, by repository."""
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
    sizes = (*(item.used_bytes for item in inventory.directories), *map(_measure_repository, records))
    awaits_prune = any(record.needs_cleanup and record.path not in busy for record in records)
    return holder.room_bytes < CONCURRENT_COPIES * max(sizes, default=0) and not awaits_prune


def _list_droppable(inventory: VolumeInventory, records: Sequence[VolumeRepository], busy: set[str]) -> list[_Instant]:
    """Return the instants of which no copy must stay."""
    needed = {_identify(item.backup) for item in inventory.operations if item.backup and item.is_running}
    instants = defaultdict(list)
    for record in records:
        stays_whole = record.is_suspect or record.path in busy
        needed.update(map(_identify, record.backups if stays_whole else list_essential_copies(record.backups)))
        for copy in record.backups:
            instants[_identify(copy)].append((record, copy))
    return [items for key, items in instants.items() if key not in needed]


def _rank_instant(instant: _Instant, deleted: Container[str]) -> tuple[int, float]:
    """Return the value of an instant. `deleted` has the paths of the repositories of deleted volumes."""
    return max(
        (-1, copy.created_at) if record.path in deleted else rank_copy(copy, record.backups) for record, copy in instant
    )


def _select_oldest(records: Iterable[VolumeRepository], missing_bytes: int) -> Iterator[VolumeRepository]:
    """Yield the oldest repositories until their space is enough."""
    for record in sorted(records, key=lambda item: item.backups[0].created_at):
        if missing_bytes > 0:
            missing_bytes -= _measure_repository(record)
            yield record


def _measure_repository(record: VolumeRepository) -> int:
    return max(copy.disk_bytes or copy.size for copy in record.backups)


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
