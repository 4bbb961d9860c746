"""Assesses the copies of a cluster's local volumes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from fairlead_controller.model.backups.volumes import Volume, VolumeBackup, VolumeInventory
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_placement import (
    choose_holder,
    get_copy_schedule,
    select_protecting_copies,
)
from fairlead_controller.plan.operations.volume_groups import is_complete
from fairlead_controller.plan.operations.volume_recovery import choose_recovery, select_surviving
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

OVERDUE_SECONDS = 3600
MAX_QUIET_FAILURES = 2
"""A first copy can fail because its pod is starting."""


@dataclass(frozen=True)
class CopyHealth:
    """A volume with the intact copy that a restore would use. `problem` is empty unless a user must act."""

    volume: Volume
    backup: VolumeBackup | None
    holder: str
    problem: str = ""
    cause: str = ""


def assess_copies(
    cluster: Cluster, inventory: VolumeInventory, since: float, now: float, is_single_server: bool = False
) -> Iterator[CopyHealth]:
    """Yield the health of each volume that should have copies. The schedule has run since the Unix time `since`."""
    if (schedule := get_copy_schedule(cluster)) is None:
        return
    copies = select_protecting_copies(cluster, inventory)
    restorable = select_surviving(copies, ())
    for volume in copies.volumes:
        health = _find_recovery(restorable, volume)
        backup = _find_newest_copy(copies, volume, now)  # Its holder may only be rebooting.
        cause, is_lasting = _find_cause(inventory, volume)
        due_at = backup.created_at + schedule.interval_seconds if backup else volume.created_at
        is_overdue = now > max(due_at, since) + OVERDUE_SECONDS
        place = "" if is_single_server else " on another server"
        if health.holder == volume.node and not is_single_server:
            cause = "No other server is free or in this cluster."
            health = CopyHealth(volume, None, "", f"has no intact copy{place}", cause)
        elif backup is None and (is_overdue or is_lasting):
            health = replace(health, problem=f"has no intact copy{place}", cause=cause)
        elif is_overdue or is_lasting:
            health = replace(health, problem=f"gets no new copies{place}", cause=cause)
        elif backup and not is_complete(copies, backup):
            cause = "One freeze for all volumes would take too long. A database may not start from these copies."
            health = replace(
                health, problem="is not copied at the same instant as its pod's other volumes", cause=cause
            )
        yield health


def _find_recovery(copies: VolumeInventory, volume: Volume) -> CopyHealth:
    recovery = choose_recovery(copies, volume)
    if recovery is None:
        return CopyHealth(volume, None, "")
    record, backup = recovery
    is_intact = not backup.is_damaged and (backup.verified_at or not record.is_suspect)
    return CopyHealth(volume, backup, record.holder) if is_intact else CopyHealth(volume, None, "")


def _find_newest_copy(copies: VolumeInventory, volume: Volume, now: float) -> VolumeBackup | None:
    """Return the last copy that the schedule has completed."""
    sound = (item for record, item in copies.list_backups(volume.claim, volume.name) if not record.is_suspect)
    return next((item for item in sound if item.verified_at and item.created_at <= now + OVERDUE_SECONDS), None)


def _find_cause(inventory: VolumeInventory, volume: Volume) -> tuple[str, bool]:
    """Return why the next copy of a volume may fail, and whether that is unlikely to end without a user's help."""
    try:
        choose_holder(inventory, [volume])
    except Refused as error:
        # A controller that has just started knows no holders yet.
        return str(error), error.reason != Reason.NODE_AWAY and bool(inventory.holders)
    attempt = inventory.select_copies().find_last_attempt(volume)
    if attempt is None or not attempt.error:
        return inventory.cluster_error, False
    return attempt.error, attempt.failures >= MAX_QUIET_FAILURES
