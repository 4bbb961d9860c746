"""Decides which copies of volumes start now. They follow the rules of `volume_schedule`, without a window."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.backups.volumes import Volume, VolumeInventory
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.copy_placement import (
    choose_holder,
    get_copy_schedule,
    select_protecting_copies,
)
from fairlead_controller.plan.operations.volume_schedule import (
    has_recent_backup,
    list_busy_claims,
    list_due_backups,
    plan_next_backup,
)
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.projects import CopyPurpose


def list_due_copies(cluster: Cluster, inventory: VolumeInventory, now: float) -> dict[str, CopyPurpose]:
    """Return the claims to copy. A copy on a leaving or lost node, or in a damaged repository, is replaced at once.

    A project's volumes are due together, except for those whose copies fail. Those have their own retries.
    """
    if (schedule := get_copy_schedule(cluster)) is None:
        return {}
    copies = select_protecting_copies(cluster, inventory)
    copies = replace(copies, repositories=tuple(item for item in copies.repositories if not item.is_damaged))
    blocked = {*list_busy_claims(inventory.operations), *inventory.misplaced}
    volumes = {volume.claim: volume for volume in copies.volumes if volume.claim not in blocked}
    backups = (item for item in list_due_backups(copies, schedule, now) if item.claim in volumes)
    due = [item.claim for item in backups if _can_start(inventory, volumes[item.claim])]

    projects = {_get_project(copies, volumes[claim]) for claim in due} - {""}
    others = (item.claim for item in volumes.values() if item.project in projects and _get_project(copies, item))
    return {claim: _choose_purpose(copies, volumes[claim], schedule, now) for claim in (*due, *others)}


def _get_project(copies: VolumeInventory, volume: Volume) -> str:
    attempt = copies.find_last_attempt(volume) if volume.project else None
    return "" if attempt and attempt.error else volume.project


def _choose_purpose(copies: VolumeInventory, volume: Volume, schedule: VolumeBackupSettings, now: float) -> CopyPurpose:
    """Return the purpose of a due copy. One that a restore or another volume causes replaces no hourly copy."""
    follows_restore = not plan_next_backup(copies, volume, schedule, now).needs_window
    is_early = follows_restore or has_recent_backup(copies, volume, schedule, now)
    return CopyPurpose.AFTER_CHANGE if is_early else CopyPurpose.SCHEDULED


def _can_start(inventory: VolumeInventory, volume: Volume) -> bool:
    try:
        choose_holder(inventory, [volume])
    except Refused:
        return False
    return not any(holder.name == volume.node and holder.error for holder in inventory.holders)
