"""Decides when a whole repository of copies is deleted from its node. `copy_retention` expires single copies."""

from __future__ import annotations

from enum import Enum, auto
from math import inf

from fairlead_controller.model.backups.volumes import (
    DELETED_PREFIX,
    Volume,
    VolumeBackup,
    VolumeInventory,
    VolumeRepository,
)
from fairlead_controller.model.backups.window import DAY_SECONDS
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_placement import find_current_repository, get_copy_schedule, wants_copies
from fairlead_controller.plan.operations.volume_groups import is_complete
from fairlead_controller.plan.operations.volume_retention import is_much_smaller

UNUSED_SECONDS = 7 * DAY_SECONDS
"""The time in which a user can still undo the deletion of a claim, or another accident."""


class CopyUse(Enum):
    """Whether a repository on a node is still needed."""

    NEEDED = auto()
    UNUSED = auto()
    """It receives no more copies, and is deleted after `UNUSED_SECONDS`."""
    REPLACED = auto()
    """Another repository has a newer, verified copy of the same volume, and this node needs the space."""


def judge_repository(
    cluster: Cluster | None, inventory: VolumeInventory, record: VolumeRepository, now: float
) -> CopyUse:
    """Return the use of a repository. Only a user deletes the copies of lost data, or of a deleted cluster."""
    if cluster is None or any(item.repository == record.path and item.is_running for item in inventory.operations):
        return CopyUse.NEEDED
    if inventory.find_volume_name(record.volume.claim) != record.volume.name:
        return CopyUse.UNUSED if _was_deleted(inventory, record) else CopyUse.NEEDED
    volume = inventory.find_volume(record.volume.claim)
    if volume is None or volume.reset_id != record.volume.reset_id:  # The claim has lost this data.
        return CopyUse.NEEDED
    current = find_current_repository(inventory, [volume])
    if current and _is_superseded(inventory, record, current, now):
        return CopyUse.REPLACED if _is_in_the_way(inventory, record, current.backups[0]) else CopyUse.UNUSED
    return CopyUse.NEEDED if _needs_copies(cluster, inventory, volume) else CopyUse.UNUSED


def is_proven_deleted(cluster: Cluster, inventory: VolumeInventory, record: VolumeRepository) -> bool:
    """Return whether a repository's volume was deleted. A restarted controller has no listing or measurement yet."""
    volume = record.volume
    if not inventory.listed_at or inventory.find_volume_name(volume.claim) == volume.name:
        return False
    has_final_copy = any(item.signature.startswith(DELETED_PREFIX) for item in record.backups)
    is_observed = has_final_copy or any(item.node == volume.node for item in inventory.directories)
    return is_observed and judge_repository(cluster, inventory, record, inventory.listed_at) is CopyUse.UNUSED


def list_only_copies(inventory: VolumeInventory, holder: str) -> list[str]:
    """Return the claims whose directory is lost or unreachable, and whose newest copy or backup is on this node."""
    claims = []
    for volume in inventory.volumes:
        intact = (record for record, item in inventory.list_backups(volume.claim, volume.name) if not item.is_damaged)
        newest = next(intact, None)
        if newest and newest.holder == holder and volume.node != holder and _is_lost(inventory, volume):
            claims.append(volume.claim)
    return claims


def may_have_only_copies(inventory: VolumeInventory, holder: str) -> bool:
    """Return whether `list_only_copies` may omit claims, because the volumes or this node were never listed."""
    described = next((item for item in inventory.holders if item.name == holder), None)
    is_unlisted = described is not None and not described.was_listed
    if not inventory.listed_at:
        return is_unlisted or any(record.holder == holder for record in inventory.repositories)
    return is_unlisted and any(
        item.node not in ("", holder) and _is_lost(inventory, item) for item in inventory.volumes
    )


def _is_in_the_way(inventory: VolumeInventory, record: VolumeRepository, newer: VolumeBackup) -> bool:
    """Return whether a full node has only the last copy of a replaced repository, which `copy_space` never drops."""
    last, *older = record.backups or (newer,)
    is_short = any(item.name == record.holder and item.room_bytes < last.disk_bytes for item in inventory.holders)
    return is_short and not older and not is_much_smaller(newer, last)


def _is_lost(inventory: VolumeInventory, volume: Volume) -> bool:
    is_reachable = any(holder.name == volume.node and not holder.error for holder in inventory.holders)
    return volume.claim in inventory.misplaced or not is_reachable


def _was_deleted(inventory: VolumeInventory, record: VolumeRepository) -> bool:
    """Return whether a volume's directory is gone from its working server. An etcd restore removes only the claim."""
    volume = record.volume
    copied_at = max((backup.created_at for backup in record.backups), default=inf)
    # A replacement can have the name of a lost server.
    servers = (item for item in inventory.holders if item.name == volume.node and item.enrolled_at <= copied_at)
    is_available = any(item.is_member and not item.error for item in servers)
    return is_available and all(item.path != volume.path for item in inventory.directories)


def _is_superseded(inventory: VolumeInventory, record: VolumeRepository, current: VolumeRepository, now: float) -> bool:
    """Return whether another repository has newer contents. A time in the future proves nothing."""
    newest = current.backups[0]
    is_newer = newest.created_at <= now and all(
        backup.generation <= newest.generation and not newest.created_at <= backup.created_at <= now
        for backup in record.backups
    )
    return current.path != record.path and is_newer and _is_intact(inventory, current)


def _needs_copies(cluster: Cluster, inventory: VolumeInventory, volume: Volume) -> bool:
    """Return whether a volume gets scheduled copies, or its copies may be the only data that is left."""
    is_wanted = get_copy_schedule(cluster) is not None and wants_copies(cluster, volume)
    return is_wanted or _is_lost(inventory, volume)


def _is_intact(inventory: VolumeInventory, record: VolumeRepository) -> bool:
    """Return whether a repository's newest copy could be restored now, with those of its partners."""
    newest = record.backups[0]
    is_available = any(holder.name == record.holder and not holder.error for holder in inventory.holders)
    return is_available and bool(newest.verified_at) and not record.is_suspect and is_complete(inventory, newest)
