"""Chooses the copy or backup that replaces a lost volume, for previews, messages, the status and the restore."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from fairlead_controller.model.backups.volumes import Volume, VolumeInventory
from fairlead_controller.plan.operations.volume_choice import StoredBackup, choose_latest_backup
from fairlead_controller.plan.operations.volume_groups import find_partner_backups, prefer_complete


def select_surviving(inventory: VolumeInventory, lost_nodes: Collection[str]) -> VolumeInventory:
    """Return the inventory without the copies on these nodes, and on the nodes that are not available."""
    unavailable = {*lost_nodes, *(holder.name for holder in inventory.holders if holder.error)} - {""}
    return replace(
        inventory, repositories=tuple(item for item in inventory.repositories if item.holder not in unavailable)
    )


def choose_recovery(inventory: VolumeInventory, volume: Volume, command: str = "") -> StoredBackup | None:
    """Return the backup for a lost volume. Its pod's largest volume chooses the instant, because a log often shrinks.

    With a `command` for the error, this raises `Refused` if the backup may be from after an accident.
    """
    backups = inventory.list_backups(volume.claim, volume.name)
    if not backups:
        return None
    partners = (item for item in map(inventory.find_volume, backups[0][1].partners) if item)
    largest = max((volume, *partners), key=lambda item: (_find_largest_size(inventory, item), item.claim))
    if largest != volume and inventory.list_backups(largest.claim, largest.name):
        _, leading = _choose_alone(inventory, largest, command.replace(volume.claim, largest.claim))
        if found := find_partner_backups(inventory, leading).get(volume.claim):
            return found
    return _choose_alone(inventory, volume, command)


def _find_largest_size(inventory: VolumeInventory, volume: Volume) -> int:
    return max((backup.size for _, backup in inventory.list_backups(volume.claim, volume.name)), default=0)


def _choose_alone(inventory: VolumeInventory, volume: Volume, command: str) -> StoredBackup:
    backups = inventory.list_backups(volume.claim, volume.name)
    generation = max(backup.generation for _, backup in backups)
    complete = prefer_complete(inventory, backups)
    for record, backup in sorted(complete, key=lambda pair: -pair[1].restored_generation):
        if backup.restored_generation > generation and not backup.is_damaged:
            return record, backup  # A user has rejected the later backups.
    return choose_latest_backup(complete, volume.claim, command)
