"""Limits the volume operations of a tenant's members, which share disks, queues and the bucket with others. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.plan.operations.volumes import HISTORY_SECONDS
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused
from fairlead_wire.display.formatting import format_size
from fairlead_wire.kubernetes.quantities import parse_quantity
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason

MAX_HOURLY_REQUESTS = 10
"""The limit for the backups of each claim, and for the restores and undos of each tenant."""
MAX_HOURLY_COPIES = 60
MAX_RUNNING_COPIES = 4
"""The limits for each claim. A release requests two copies, and the next release does not wait for their upload."""
MAX_UNCONFIRMED_RESTORES = 3
"""Each unconfirmed restore keeps a copy of its volumes, which no ResourceQuota counts."""
BACKUP_QUOTA_FACTOR = 10
"""The total size of the members' backups, as a multiple of the tenant's storage quota."""
MIN_BACKUP_BYTES = 1024**2
RELEASE_PURPOSES = (CopyPurpose.BEFORE_RELEASE, CopyPurpose.AFTER_CHANGE)
"""Only their retention limits these copies, because a full quota would block every release."""
PAUSE_SECONDS = 900.0
"""After an admin cancels a member's operation, the admin has this time to start the change that it blocked."""


def check_request_allowed(group: Sequence[VolumeOperation], existing: Iterable[VolumeOperation], now: float) -> None:
    """Raise `Refused` if a member may not start a group of operations in addition to the tenant's existing ones."""
    first = group[0]
    own = [item for item in existing if item.tenant == first.tenant]
    if any(item.pauses_tenant and 0 <= now - item.updated_at < PAUSE_SECONDS for item in own):
        raise ClaimRefused(
            "A fleet admin has canceled a volume operation of your tenant.",
            f"Try again in {PAUSE_SECONDS / 60:.0f} minutes.",
            Reason.OPERATION_IN_PROGRESS,
        )
    if first.action is VolumeAction.BACKUP:
        for operation in group:
            _check_backup_rate(operation, own, now)
        return
    changes = [item for item in own if item.action is not VolumeAction.BACKUP]
    _check_rate(changes, "restores and undos", now, 1, MAX_HOURLY_REQUESTS)
    unconfirmed = [item for item in changes if item.phase in (VolumePhase.AWAIT_CONFIRMATION, VolumePhase.DISCARD)]
    keeps_copy = first.action is VolumeAction.RESTORE and any(item.has_previous for item in group)
    if keeps_copy and _count_requests(unconfirmed) >= MAX_UNCONFIRMED_RESTORES:
        raise ClaimRefused(
            f"Your tenant has {MAX_UNCONFIRMED_RESTORES} unconfirmed restores, and each keeps a copy of a volume.",
            "Run `fairlead volume ls` to list them, and `fairlead volume confirm PVC` to delete a copy.",
            Reason.RESTORE_UNCONFIRMED,
        )


def check_backups_cancelable(backups: Iterable[VolumeOperation]) -> None:
    """Raise `Refused` if a member's restore or undo would cancel an admin's backup. The schedule repeats its own."""
    if backup := next((item for item in backups if item.is_from_admin), None):
        raise ClaimRefused(
            f"A fleet admin's backup of volume {backup.claim} is in progress.",
            "Run `fairlead volume ls --wait`, and try again.",
            Reason.OPERATION_IN_PROGRESS,
        )


def check_backup_quota(inventory: VolumeInventory, storage: str) -> None:
    """Raise `Refused` if the members' backups in a tenant's inventory have reached the limit for its storage quota."""
    stored = (backup for record in inventory.repositories for backup in record.backups)
    backups = (item for item in stored if item.is_from_member and item.purpose not in RELEASE_PURPOSES)
    used_bytes = sum(max(_get_data_bytes(backup), MIN_BACKUP_BYTES) for backup in backups)
    if used_bytes >= BACKUP_QUOTA_FACTOR * parse_quantity(storage):
        raise ClaimRefused(
            f"The backups of your tenant's members have reached {BACKUP_QUOTA_FACTOR} times its storage quota.",
            "Ask a fleet admin to delete the backups of deleted PVCs, or to raise the quota.",
        )


def check_backup_fits(restore: VolumeOperation, inventory: VolumeInventory) -> None:
    """Raise `Refused` if a restore would fill another volume beyond the request that the ResourceQuota counts."""
    assert restore.backup is not None
    target = restore.target
    is_own_backup = any(item.id == restore.backup.id for _, item in inventory.list_backups(target.claim, target.name))
    data_bytes = _get_data_bytes(restore.backup)
    if not is_own_backup and data_bytes > parse_quantity(target.capacity):
        raise ClaimRefused(
            f"The backup has {format_size(data_bytes)}, but PVC {target.claim} requests only {target.capacity}.",
            "Create a larger PVC, and restore into it with `--to`.",
        )


def _check_backup_rate(operation: VolumeOperation, existing: Sequence[VolumeOperation], now: float) -> None:
    same = [item for item in existing if (item.noun, item.claim) == (operation.noun, operation.claim)]
    if operation.holder:
        _check_rate(same, f"copies of volume {operation.claim}", now, MAX_RUNNING_COPIES, MAX_HOURLY_COPIES)
    else:
        _check_rate(same, f"backups of volume {operation.claim}", now, 1, MAX_HOURLY_REQUESTS)


def _check_rate(
    operations: Sequence[VolumeOperation],
    subject: str,
    now: float,
    max_running: int,
    max_hourly: int,
) -> None:
    running = (item for item in operations if item.is_running and item.phase is not VolumePhase.DISCARD)
    if _count_requests(running) >= max_running:
        raise ClaimRefused(
            f"Your tenant's {subject} run at most {max_running} at a time, and that many are in progress.",
            "Run `fairlead volume ls --wait`, and try again.",
            Reason.OPERATION_IN_PROGRESS,
        )
    recent = [item for item in operations if 0 <= now - item.created_at < HISTORY_SECONDS]
    if _count_requests(recent) >= max_hourly:
        minutes = (min(item.created_at for item in recent) + HISTORY_SECONDS - now) // 60 + 1
        raise ClaimRefused(
            f"Your tenant has reached the limit of {max_hourly} {subject} per hour.",
            f"Try again in {minutes:.0f} min.",
        )


def _count_requests(operations: Iterable[VolumeOperation]) -> int:
    return len({item.group or item.id for item in operations})


def _get_data_bytes(backup: VolumeBackup) -> int:
    """Return the size of a backup without the holes of sparse files, if that is known."""
    return min(backup.disk_bytes or backup.size, backup.size)
