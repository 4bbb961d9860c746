"""Checks a cluster's volume backups and volume operations."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.concern import Concern, divide_concern
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.copy_expiry import UNUSED_SECONDS
from fairlead_controller.plan.status.backup_concerns import MAX_UNCONFIRMED_SECONDS
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.volume_health import FAILURE_SECONDS, BackupProblem, VolumeHealth, has_failed
from fairlead_wire.protocol.volumes import get_copy_path

VOLUME_BACKUP, VOLUME_STORAGE, VOLUME = "volume-backup", "volume-storage", "volume"
VOLUME_CLEANUP, VOLUME_COPY = "volume-cleanup", "volume-copy"
"""The subjects of these warnings."""
FIRST_LISTING_SECONDS = 60
"""The time that the agents get to reconnect, and the schedule to replace an outdated listing."""
MAX_COPY_SECONDS, MAX_SWITCH_SECONDS = 6 * 3600, 900
"""The longest normal phase while the volume's pods are running, and while they may be stopped."""
_REASONS = {
    BackupProblem.SUSPECT: "The backups of {volumes} failed verification and may be damaged.",
    BackupProblem.FAILED: "The latest backup of {volumes} failed.",
    BackupProblem.UNVERIFIED: "The newest backup of {volumes} is not verified.",
    BackupProblem.MISSING: "There is no backup of {volumes}.",
    BackupProblem.OLD: "The scheduled backup of {volumes} is overdue.",
    BackupProblem.SEPARATE: "The newest backup of {volumes} is not from the same instant as the pod's other volumes.",
}


def check_storage(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if scheduled volume backups cannot use the S3 storage."""
    if _expects_listing(facts) and (error := facts.volumes.inventory.bucket_error):
        reason = f"Scheduled volume backups of cluster {facts.cluster.name} cannot use the S3 storage."
        yield Concern((), VOLUME_STORAGE, reason, error)


def check_listing(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if scheduled volume backups cannot list the cluster's volumes."""
    if _expects_listing(facts) and (error := facts.volumes.inventory.cluster_error):
        reason = f"Scheduled volume backups of cluster {facts.cluster.name} cannot list the volumes."
        yield Concern((), VOLUME_BACKUP, reason, error)


def _expects_listing(facts: ClusterFacts) -> bool:
    return facts.volumes.interval_seconds > 0 and facts.now > facts.volumes.since + FIRST_LISTING_SECONDS


def check_cleanup(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if the data of expired or failed volume backups cannot be deleted."""
    inventory = facts.volumes.inventory
    if failed := [record for record in inventory.repositories if record.needs_cleanup and record.cleanup_error]:
        claims = sorted({record.volume.claim for record in failed})
        reason = f"Cannot free the space of expired or failed backups of {join_names(claims)}."
        yield divide_concern(Concern((), VOLUME_CLEANUP, reason, failed[0].cleanup_error), claims)


def check_backups(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about volumes whose backups are missing, overdue, failed, unverified, damaged or inconsistent."""
    for problem in _REASONS:
        if affected := [item for item in facts.volumes.volumes if item.problem is problem]:
            describe = partial(_describe_backups, facts.cluster.name, problem)
            parts = (replace(describe([item]), identity=f"{item.volume.claim} {problem}") for item in affected)
            yield replace(describe(affected), parts=tuple(parts))


def _describe_backups(cluster: str, problem: BackupProblem, affected: Sequence[VolumeHealth]) -> Concern:
    first = affected[0]
    claims = [item.volume.claim for item in affected]
    reason = _REASONS[problem].format(volumes=f"volume{'s' if len(claims) > 1 else ''} {join_names(claims)}")
    cause = f"{claims[0]}: {first.error}" if first.error and len(claims) > 1 else first.error
    remedy = f"Run `fairlead volume backup {claims[0]} --cluster {cluster}` to create and verify a backup."
    if problem is BackupProblem.SEPARATE:
        cause = "One freeze for all volumes would take too long. A database may not start from these backups."
        remedy = "Shorten the freeze, or allow a longer one. See docs/reference/volume-backups.md."
    elif first.operation and first.operation.is_running:
        remedy = f"Run `fairlead volume ls --cluster {cluster}` to follow {first.operation.subject}."
    return Concern((), VOLUME_BACKUP, reason, cause, remedy)


def check_copies(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about local volumes that the loss of their server would destroy, or set back further than planned."""
    parts = tuple(
        Concern(
            (),
            VOLUME_COPY,
            f"Volume {item.volume.claim} {item.problem}.",
            item.cause,
            f"Run `fairlead volume backup {item.volume.claim} --copy --cluster {facts.cluster.name}` to try again.",
            identity=item.volume.claim,
        )
        for item in facts.volumes.copies
        if item.problem
    )
    if others := join_names([part.identity for part in parts[1:]]):
        yield replace(parts[0], reason=f"{parts[0].reason} Also affected: {others}.", identity="", parts=parts)
    else:
        yield from parts


def check_locations(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about volumes that have no directory on their node, or an outdated one."""
    cluster = facts.cluster.name
    inventory = facts.volumes.inventory
    if inventory.misplaced:
        reason = f"These volumes have no directory, or an outdated one: {join_names(inventory.misplaced)}."
        remedy = f"Run `fairlead volume restore --missing --cluster {cluster}` to find their newest contents."
        if not inventory.repositories:
            remedy += " For a volume without a backup, the command offers an empty volume."
        parts = tuple(
            Concern((), VOLUME, f"Volume {claim} has no directory, or an outdated one.", cure=remedy, identity=claim)
            for claim in inventory.misplaced
        )
        yield Concern((), VOLUME, reason, "", remedy, parts=parts)


def check_operations(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a volume restore or move that has failed, is stuck or is not confirmed."""
    status = facts.volumes
    now = facts.now
    changes = [item for item in status.inventory.operations if item.action is not VolumeAction.BACKUP]
    latest = {(item.claim, item.action): item for item in changes}
    for item in changes:
        if item is latest[item.claim, item.action] and has_failed(item, now - FAILURE_SECONDS):
            yield _build_operation_concern(item, "failed", item.error)
        elif _is_stuck(item, status.start_times, now):
            yield _build_operation_concern(
                item, f"is still in phase {item.phase}", status.waits.get(item.id) or item.error
            )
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
        cause = f"The data is in {path} on {operation.source_node}."
        remedy = f"Save the files that you need, and run {confirm} to delete the data."
        reason = f"A server has kept an unfinished download of volume {operation.claim}."
        if not operation.keeps_staged_copy:
            undo = f"`fairlead volume undo {operation.claim} --cluster {operation.cluster}`"
            remedy = f"To return to that data, run {undo}. To delete it, run {confirm}."
            reason = (
                f"A server has kept its own data of volume {operation.claim}, "
                "which can be newer than the restored data."
            )
        yield replace(_build_operation_concern(operation, "is not confirmed", cause, remedy), reason=reason)
    elif operation.error:
        yield _build_operation_concern(operation, "was interrupted", operation.error)
    elif now - operation.updated_at > MAX_UNCONFIRMED_SECONDS + (UNUSED_SECONDS if operation.expires else 0):
        cause = f"The previous contents still use disk space on {operation.source_node}."
        yield _build_operation_concern(operation, "is not confirmed", cause, f"Run {confirm} to delete them.")


def _build_operation_concern(operation: VolumeOperation, state: str, cause: str, remedy: str = "") -> Concern:
    reason = f"The {operation.action} of volume {operation.claim} {state}."
    if not remedy:
        remedy = f"Run `fairlead volume ls {operation.claim} --cluster {operation.cluster}` to see the volume's state."
    return Concern(
        (), VOLUME, reason, cause, remedy, operation.updated_at, identity=f"{operation.claim} {operation.id}"
    )
