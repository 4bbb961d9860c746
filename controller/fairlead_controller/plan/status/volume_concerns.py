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
    error = _find_backup_error(inventory.find_last_attempt(volume), verified, schedule, now)
    overdue_at = _compute_overdue_time(schedule, volume, verified, since, enabled_at)
    # While the bucket cannot be listed, the backups are unknown. That has its own warning.
    is_overdue = not inventory.bucket_error and now > overdue_at

    problem = None
    if backups and backups[0][0].is_suspect:
        problem = BackupProblem.SUSPECT
    elif error:
        problem = BackupProblem.FAILED
    elif is_overdue and not backups:
        problem = BackupProblem.MISSING
    elif is_overdue:
        _, newest = backups[0]
        problem = BackupProblem.OLD if newest.verified_at else BackupProblem.UNVERIFIED
    elif verified and not inventory.bucket_error and not is_complete(inventory, verified):
        problem = BackupProblem.SEPARATE
    active = (item for item in reversed(inventory.operations) if item.claim == volume.claim and not item.is_finished)
    return VolumeHealth(volume, verified, next(active, None), problem, error, overdue_at)


def _find_backup_error(
    attempt: VolumeOperation | None, verified: VolumeBackup | None, schedule: VolumeBackupSettings | None, now: float
) -> str:
    """Return the error of the latest backup. Without a schedule that retries the backup, the error expires."""
    if attempt is None:
        return ""
    # A restored database abandons the operations that were running. The bucket shows whether a backup completed.
    is_abandoned = attempt.failed_phase is None
    if is_abandoned and verified and verified.created_at >= attempt.created_at:
        return ""
    reported_after = -inf if schedule else now - FAILURE_SECONDS
    return attempt.error if _has_failed(attempt, reported_after) else ""


def _compute_overdue_time(
    schedule: VolumeBackupSettings | None,
    volume: Volume,
    verified: VolumeBackup | None,
    since: float,
    enabled_at: float,
) -> float:
    if schedule is None:
        return inf
    if verified:
        latest_start = compute_latest_start(schedule, verified.created_at, enabled_at)
    else:
        latest_start = compute_latest_start(schedule, None, max(enabled_at, volume.created_at))
    # A restart does not wait for the next window, which would hide a missed backup for up to a day.
    return max(since, latest_start) + OVERDUE_SECONDS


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
        if item is latest[item.claim, item.action] and _has_failed(item, now - FAILURE_SECONDS):
            yield _build_operation_concern(item, "failed", item.error)
        elif _is_stuck(item, start_times, now):
            yield _build_operation_concern(item, f"is still in phase {item.phase}", waits.get(item.id) or item.error)
        elif item.phase is VolumePhase.AWAIT_CONFIRMATION:
            yield from _list_confirmation_concerns(item, now)


def _is_stuck(operation: VolumeOperation, start_times: Mapping[str, float], now: float) -> bool:
    started_at = operation.updated_at
    if operation.phase is VolumePhase.STAGE:  # a stuck operation ahead in the queue has its own warning
        started_at = start_times.get(operation.id, started_at)
    are_pods_running = operation.phase in (VolumePhase.STAGE, VolumePhase.DISCARD)
    limit = MAX_COPY_SECONDS if are_pods_running else MAX_SWITCH_SECONDS
    return operation.is_running and now - started_at > limit


def _list_confirmation_concerns(operation: VolumeOperation, now: float) -> Iterator[Concern]:
    confirm = f"`fairlead volume confirm {operation.claim} --cluster {operation.cluster}`"
    if operation.action is VolumeAction.RECOVERY:
        path = get_copy_path(operation.target.path, operation.previous_copy)
        cause = f"{operation.source_node} has another copy in {path}."
        remedy = f"Save the data that you need, and run {confirm} to delete the copy."
        yield _build_operation_concern(operation, "is not confirmed", cause, remedy)
    elif operation.error:
        yield _build_operation_concern(operation, "was interrupted", operation.error)
    elif now - operation.updated_at > MAX_UNCONFIRMED_SECONDS:
        cause = f"The previous contents still use disk space on {operation.source_node}."
        yield _build_operation_concern(operation, "is not confirmed", cause, f"Run {confirm} to delete them.")


def _build_operation_concern(operation: VolumeOperation, state: str, cause: str, remedy: str = "") -> Concern:
    reason = f"The {operation.action} of volume {operation.claim} {state}."
    if not remedy:
        remedy = f"Run `fairlead volume ls {operation.claim} --cluster {operation.cluster}` to see the volume's state."
    return Concern((), VOLUME, reason, cause, remedy, operation.updated_at, warning=True)
