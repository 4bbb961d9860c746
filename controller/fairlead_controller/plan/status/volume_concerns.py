"""Assesses a cluster's volume backups and operations. The warnings leave the cluster ready."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from math import inf

from fairlead_controller.model.backups.volumes import (
    Volume,
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.cluster_spec import VolumeBackupSettings
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.operations.volume_groups import is_complete
from fairlead_controller.plan.operations.volume_schedule import compute_latest_start
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_controller.plan.status.backup_concerns import MAX_UNCONFIRMED_SECONDS, OVERDUE_SECONDS
from fairlead_wire.protocol.volumes import get_copy_path

VOLUME_BACKUP, VOLUME_STORAGE, VOLUME = "volume-backup", "volume-storage", "volume"
VOLUME_CLEANUP = "volume-cleanup"
"""The subjects of these warnings."""
FIRST_LISTING_SECONDS = 60
"""The time that the agents get to reconnect, and the schedule to replace an outdated listing."""
FAILURE_SECONDS = 86_400
"""How long a failure is reported if no schedule retries it."""
MAX_COPY_SECONDS, MAX_SWITCH_SECONDS = 6 * 3600, 900
"""The longest normal phase while the volume's pods are running, and while they may be stopped."""


class BackupProblem(StrEnum):
    """A problem with the backups of one volume, most specific first."""

    SUSPECT = "suspect"
    FAILED = "failed"
    UNVERIFIED = "unverified"
    MISSING = "missing"
    OLD = "old"
    SEPARATE = "separate"


_REASONS = {
    BackupProblem.SUSPECT: "The backups of {volumes} failed verification and may be damaged.",
    BackupProblem.FAILED: "The latest backup of {volumes} failed.",
    BackupProblem.UNVERIFIED: "The newest backup of {volumes} is not verified.",
    BackupProblem.MISSING: "There is no backup of {volumes}.",
    BackupProblem.OLD: "The scheduled backup of {volumes} is overdue.",
    BackupProblem.SEPARATE: "The newest backup of {volumes} is not from the same instant as the pod's other volumes.",
}


@dataclass(frozen=True)
class VolumeHealth:
    """A volume with its newest verified backup, its newest unfinished operation, and its latest backup's error."""

    volume: Volume
    backup: VolumeBackup | None
    operation: VolumeOperation | None
    problem: BackupProblem | None
    error: str
    overdue_at: float = inf
    """The Unix time after which the next scheduled backup is overdue."""


@dataclass(frozen=True)
class VolumeStatus:
    """The source of the warnings, the metrics and the dashboard's table. Without a schedule, the interval is 0."""

    inventory: VolumeInventory
    interval_seconds: int
    volumes: tuple[VolumeHealth, ...]
    concerns: tuple[Concern, ...]


def assess_volumes(
    cluster: Cluster,
    inventory: VolumeInventory,
    waits: Mapping[str, str],
    since: float,
    now: float,
    enabled_at: float = 0.0,
    start_times: Mapping[str, float] | None = None,
) -> VolumeStatus:
    """Return the status of a cluster's volumes.

    `since` is the Unix time since which this controller has run the schedule, and `enabled_at` since which the spec
    has had it. `waits` has the reasons why operations wait, by ID, and `start_times` when they left the queue.
    There are no warnings during an etcd restore, which suspends all volume operations.
    """
    schedule = get_volume_schedule(cluster)
    interval = schedule.interval_seconds if schedule else 0
    volumes = tuple(
        _assess_volume(inventory, volume, None if volume.is_excluded else schedule, since, now, enabled_at)
        for volume in inventory.volumes
    )
    if cluster.phase is ClusterPhase.DELETING or is_running(cluster):
        return VolumeStatus(inventory, interval, volumes, ())
    concerns = (
        *(_list_listing_concerns(cluster.name, inventory) if interval and now > since + FIRST_LISTING_SECONDS else ()),
        *_list_backup_concerns(cluster.name, volumes),
        *_list_cleanup_concerns(inventory),
        *_list_location_concerns(cluster.name, inventory),
        *_list_operation_concerns(inventory, waits, start_times or {}, now),
    )
    return VolumeStatus(inventory, interval, volumes, concerns)


def _assess_volume(
    inventory: VolumeInventory,
    volume: Volume,
    schedule: VolumeBackupSettings | None,
    since: float,
    now: float,
    enabled_at: float,
) -> VolumeHealth:
    backups = inventory.list_backups(volume.claim, volume.name)
    # A backup from a clock that was ahead must not hide that later backups are overdue.
    past = (backup for _, backup in backups if backup.created_at <= now + OVERDUE_SECONDS)
    verified = next((backup for backup in past if backup.verified_at), None)
    attempt = inventory.find_last_attempt(volume)
    error = attempt.error if attempt and _has_failed(attempt, -inf if schedule else now - FAILURE_SECONDS) else ""
    overdue_at = inf
    if schedule:
        backed_up_at = verified.created_at if verified else None
        scheduled_since = enabled_at if verified else max(enabled_at, volume.created_at)
        # A restart does not wait for the next window, which would hide a missed backup for up to a day.
        overdue_at = max(since, compute_latest_start(schedule, backed_up_at, scheduled_since)) + OVERDUE_SECONDS
    # While the bucket cannot be listed, the backups are unknown. That has its own warning.
    is_overdue = not inventory.bucket_error and now > overdue_at
    applies = {
        BackupProblem.SUSPECT: backups and backups[0][0].is_suspect,
        BackupProblem.FAILED: error,
        BackupProblem.UNVERIFIED: is_overdue and backups and not backups[0][1].verified_at,
        BackupProblem.MISSING: is_overdue and not backups,
        BackupProblem.OLD: is_overdue,
        BackupProblem.SEPARATE: verified and not inventory.bucket_error and not is_complete(inventory, verified),
    }
    problem = next((problem for problem in BackupProblem if applies[problem]), None)
    active = (item for item in reversed(inventory.operations) if item.claim == volume.claim and not item.is_finished)
    return VolumeHealth(volume, verified, next(active, None), problem, error, overdue_at)


def _has_failed(operation: VolumeOperation, after: float) -> bool:
    """Return whether an operation failed after a Unix time. A cancellation is not a failure."""
    is_canceled = operation.error.startswith("Canceled ")
    return operation.phase is VolumePhase.FAILED and not is_canceled and operation.updated_at > after


def _list_listing_concerns(cluster: str, inventory: VolumeInventory) -> Iterator[Concern]:
    """Yield a warning for each failed listing, because either one stops the schedule."""
    reason = f"Scheduled volume backups of cluster {cluster} cannot"
    if inventory.bucket_error:
        yield Concern((), VOLUME_STORAGE, f"{reason} use the S3 storage.", inventory.bucket_error, warning=True)
    if inventory.cluster_error:
        yield Concern((), VOLUME_BACKUP, f"{reason} list the volumes.", inventory.cluster_error, warning=True)


def _list_cleanup_concerns(inventory: VolumeInventory) -> Iterator[Concern]:
    """Yield one warning for the repositories whose unused data stays in the bucket."""
    if failed := [record for record in inventory.repositories if record.needs_cleanup and record.cleanup_error]:
        claims = join_names(sorted({record.volume.claim for record in failed}))
        reason = f"Cannot free the S3 space of expired or failed backups of {claims}."
        yield Concern((), VOLUME_CLEANUP, reason, failed[0].cleanup_error, warning=True)


def _list_backup_concerns(cluster: str, volumes: tuple[VolumeHealth, ...]) -> Iterator[Concern]:
    """Yield one warning for all volumes with the same problem."""
    for problem, template in _REASONS.items():
        if affected := [item for item in volumes if item.problem is problem]:
            first, claims = affected[0], [item.volume.claim for item in affected]
            reason = template.format(volumes=f"volume{'s' if len(claims) > 1 else ''} {join_names(claims)}")
            cause = f"{claims[0]}: {first.error}" if first.error and len(claims) > 1 else first.error
            remedy = f"Run `fairlead volume backup {claims[0]} --cluster {cluster}` to create and verify a backup."
            if problem is BackupProblem.SEPARATE:
                cause = "One freeze for all volumes would take too long. A database may not start from these backups."
                remedy = "Shorten the freeze, or allow a longer one. See docs/guides/volume-backups.md."
            elif first.operation and first.operation.is_running:
                remedy = f"Run `fairlead volume ls --cluster {cluster}` to follow {first.operation.subject}."
            yield Concern((), VOLUME_BACKUP, reason, cause, remedy, warning=True)


def _list_location_concerns(cluster: str, inventory: VolumeInventory) -> Iterator[Concern]:
    if inventory.misplaced:
        reason = f"These volumes have no directory, or an outdated one: {join_names(inventory.misplaced)}."
        remedy = f"Run `fairlead volume restore --missing --cluster {cluster}` to find their newest contents."
        if not inventory.repositories:
            remedy += " That requires S3 storage. If a volume's data is permanently lost, delete its claim and pods."
        yield Concern((), VOLUME, reason, "", remedy, warning=True)


def _list_operation_concerns(
    inventory: VolumeInventory, waits: Mapping[str, str], start_times: Mapping[str, float], now: float
) -> Iterator[Concern]:
    """Yield a warning for each restore or move that has failed, is stuck, or keeps old previous contents."""
    changes = [item for item in inventory.operations if item.action is not VolumeAction.BACKUP]
    latest = {(item.claim, item.action): item for item in changes}
    for item in changes:
        age, arguments = now - item.updated_at, f"{item.claim} --cluster {item.cluster}"
        if item.phase is VolumePhase.STAGE:  # a stuck operation ahead in the queue has its own warning
            age = now - start_times.get(item.id, item.updated_at)
        limit = MAX_COPY_SECONDS if item.phase in (VolumePhase.STAGE, VolumePhase.DISCARD) else MAX_SWITCH_SECONDS
        remedy = f"Run `fairlead volume ls {arguments}` to see the volume's state."
        if item is latest[item.claim, item.action] and _has_failed(item, now - FAILURE_SECONDS):
            state, cause = "failed", item.error
        elif item.is_running and age > limit:
            state, cause = f"is still in phase {item.phase}", waits.get(item.id) or item.error
        elif item.phase is VolumePhase.AWAIT_CONFIRMATION and item.action is VolumeAction.RECOVERY:
            state = "is not confirmed"
            cause = f"{item.source_node} has another copy in {get_copy_path(item.target.path, item.previous_copy)}."
            remedy = f"Save the data that you need, and run `fairlead volume confirm {arguments}` to delete the copy."
        elif item.phase is VolumePhase.AWAIT_CONFIRMATION and item.error:
            state, cause = "was interrupted", item.error
        elif item.phase is VolumePhase.AWAIT_CONFIRMATION and age > MAX_UNCONFIRMED_SECONDS:
            state, cause = "is not confirmed", f"The previous contents still use disk space on {item.source_node}."
            remedy = f"Run `fairlead volume confirm {arguments}` to delete them."
        else:
            continue
        reason = f"The {item.action} of volume {item.claim} {state}."
        yield Concern((), VOLUME, reason, cause, remedy, item.updated_at, warning=True)
