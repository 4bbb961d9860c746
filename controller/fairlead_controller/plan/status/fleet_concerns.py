"""Checks the controller's database, disk and backups, and the servers that wait for approval."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.disk_concerns import DISK, LOW_PERCENT, is_low_on_space
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_controller.plan.status.node_concerns import CONFIRM_REMEDY

BACKUP = "backup"
DATABASE = "database"
WAITING = "waiting"
MAX_BACKUP_AGE_SECONDS = 2 * 86_400


def check_database_restore(facts: FleetFacts) -> Iterator[Concern]:
    """Report that the controller's database was restored, and that no admin has confirmed the restore."""
    if facts.record and facts.record.restored_at:
        reason = "The controller's database was restored. All changes are on hold until an admin confirms the restore."
        yield Concern((), DATABASE, reason, cure=CONFIRM_REMEDY, since=facts.record.restored_at)


def check_controller_disk(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the controller's disk is low on space."""
    if is_low_on_space(facts.disk.free_bytes, facts.disk.total_bytes, LOW_PERCENT):
        reason = f"The controller's disk has less than {LOW_PERCENT}% free space."
        remedy = "Free up disk space. Run `fairlead images ls` to see the size of stored images."
        yield Concern((), DISK, reason, cure=remedy)


def check_daily_backups(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the controller has not created its daily backup for two days."""
    if facts.record is None or not facts.disk.total_bytes:
        return
    last_backup_at = facts.disk.backup_at or facts.record.created_at
    if facts.now - last_backup_at > MAX_BACKUP_AGE_SECONDS:
        reason = "The controller's daily backups have stopped."
        remedy = "Run `fairlead cluster events --kind upkeep-failed` to see the error."
        yield Concern((), BACKUP, reason, cure=remedy, since=last_backup_at)


def check_other_writer(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if a copy of the controller writes backups to the same S3 storage."""
    if other_writer := facts.s3_backups.other_writer:
        yield Concern(
            (),
            BACKUP,
            "Another copy of this controller writes backups to the same S3 storage.",
            cause=f"The other controller wrote {other_writer}.",
            cure="Stop the controller that the nodes do not use, or run `fairlead backup unset-s3` on it.",
        )


def check_s3_backups(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the last attempt to back up the controller to S3 failed."""
    status = facts.s3_backups
    if status.failure:
        reason = "The controller's backup to S3 is failing."
        remedy = f"{status.next_step} Then run `fairlead backup create`.".strip()
        yield Concern((), BACKUP, reason, status.failure, remedy, status.failing_since)


def check_waiting_servers(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about servers that wait for approval to join the fleet."""
    if undecided := [server for server in facts.waiting_servers if not server.accepted_at]:
        reason = f"Approval to join the fleet is pending for {join_names([server.name for server in undecided])}."
        remedy = (
            "Run `fairlead node pending` to list the pending servers, then `fairlead node approve` or `fairlead "
            "node reject`."
        )
        yield Concern((), WAITING, reason, cure=remedy, since=undecided[0].since)
