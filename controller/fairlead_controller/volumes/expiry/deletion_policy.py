"""Decides which repositories a user may delete. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from fairlead_controller.model.backups.volume_coverage import NoBackupReason
from fairlead_controller.model.backups.volumes import VolumeInventory, VolumeOperation, VolumeRepository
from fairlead_controller.plan.status.fleet_concerns import MAX_BACKUP_AGE_SECONDS
from fairlead_controller.volumes.repositories.catalog import get_repository_path
from fairlead_controller.volumes.repositories.damage import choose_repository, list_repository_paths
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


class UnusedCause(StrEnum):
    """Why a repository receives no more backups. The API returns these values."""

    DELETED_CLUSTER = "deleted-cluster"
    DELETED_CLAIM = "deleted-claim"
    EARLIER_VOLUME = "earlier-volume"
    SUPERSEDED = "superseded"
    """The volume still exists, but a restored controller uses another repository for it."""
    DAMAGED = "damaged"
    NOT_COPIED = "not-copied"
    """The volume has opted out of copies, or they have moved to another node."""


@dataclass(frozen=True)
class DeletionPolicy:
    """The current state of a cluster's claims and of the bucket.

    `other_writer_at` is the Unix time of the newest controller backup that has another lineage, or 0.
    """

    cluster: str
    cluster_exists: bool
    inventory: VolumeInventory
    lineage: str
    other_writer_at: float
    now: float

    def find_cause(self, record: VolumeRepository) -> UnusedCause | None:
        """Return why a repository is unused, or None if it has the current backups of a claim."""
        if not self.cluster_exists:
            return UnusedCause.DELETED_CLUSTER
        volume_name = self.inventory.find_volume_name(record.volume.claim)
        if not volume_name:
            return UnusedCause.DELETED_CLAIM
        current = self.inventory.find_volume(record.volume.claim)
        was_emptied = current is not None and current.reset_id not in ("", record.volume.reset_id)
        if volume_name != record.volume.name or was_emptied:
            return UnusedCause.EARLIER_VOLUME
        if record.unused_since:
            return UnusedCause.NOT_COPIED
        if not self._is_own(record):
            return UnusedCause.SUPERSEDED
        current_path = choose_repository(self._get_first_path(record), self.inventory.repositories)
        is_replaced = record.is_damaged and record.path != current_path
        return UnusedCause.DAMAGED if is_replaced or self._blocks_replacement(record) else None

    def check_deletion(self, record: VolumeRepository, before_restore: bool) -> None:
        """Raise `Refused` if an unused repository must stay. `before_restore` allows those of other lineages."""
        check_not_in_use(record, self.inventory.operations)
        if not self._is_own(record):
            self._check_writer_stopped(record, before_restore)
        if self._blocks_replacement(record) or self.find_cause(record) is UnusedCause.NOT_COPIED:
            return
        if record.backups and self._needs_replacement(record) and not self._has_replacement(record):
            raise Refused(
                "The PVC's current volume has no verified backup with data that replaces these backups.",
                f"Run `fairlead volume backup {record.volume.claim} --cluster {self.cluster}"
                f"{' --copy' if record.holder else ''}` first. If the PVC needs no backups, "
                "annotate it with `fairlead.dev/backup=false`.",
                reason=Reason.VOLUME_BACKUP_NEEDED,
            )

    def _is_own(self, record: VolumeRepository) -> bool:
        return record.path in list_repository_paths(self._get_first_path(record))

    def _get_first_path(self, record: VolumeRepository) -> str:
        return get_repository_path(self.cluster, record.volume, self.lineage, record.holder)

    def _blocks_replacement(self, record: VolumeRepository) -> bool:
        """Return whether all paths of a claim's current volume are damaged, and this repository is the least useful."""
        paths = list_repository_paths(self._get_first_path(record))
        damaged = [other for other in self.inventory.repositories if other.path in paths and other.is_damaged]
        is_current = self.inventory.find_volume_name(record.volume.claim) == record.volume.name
        return is_current and len(damaged) == len(paths) and min(damaged, key=_rank_usefulness) == record

    def _check_writer_stopped(self, record: VolumeRepository, before_restore: bool) -> None:
        """Raise `Refused` while the original may still run. A running controller uploads a backup every day."""
        if not before_restore:
            raise Refused(
                "The backups are from before a controller restore, or from another copy of the controller.",
                "If that controller is permanently stopped, add --before-restore.",
                reason=Reason.STORAGE_NOT_OWNED,
            )
        written_at = max((self.other_writer_at, *(backup.created_at for backup in record.backups)))
        remaining = written_at + MAX_BACKUP_AGE_SECONDS - self.now
        if remaining > 0:
            raise Refused(
                "Another copy of the controller wrote to the S3 storage recently, and may still use the backups.",
                f"Make sure that it is stopped, and try again in {format_duration(remaining)}.",
                reason=Reason.STORAGE_NOT_OWNED,
            )

    def _needs_replacement(self, record: VolumeRepository) -> bool:
        """Return whether the claim still relies on backups. A claim can be recreated empty by accident."""
        claim = record.volume.claim
        if volume := self.inventory.find_volume(claim):
            return not volume.is_excluded
        return any(item.claim == claim and item.reason is NoBackupReason.LOST for item in self.inventory.unsupported)

    def _has_replacement(self, record: VolumeRepository) -> bool:
        needs_data = any(backup.size for backup in record.backups)
        return any(
            backup.verified_at and (backup.size or not needs_data)
            for other, backup in self.inventory.list_backups(record.volume.claim)
            if self.find_cause(other) is None and not other.is_suspect
            if record.holder or not other.holder  # A copy does not replace an off-site backup.
        )


def _rank_usefulness(record: VolumeRepository) -> tuple[tuple[bool, float], str]:
    """Rank a repository by its best backup with data. A verified backup beats a newer one."""
    ranks = ((bool(backup.verified_at), backup.created_at) for backup in record.backups if backup.size)
    return max(ranks, default=(False, 0.0)), record.path


def check_not_in_use(record: VolumeRepository, operations: Iterable[VolumeOperation]) -> None:
    """Raise `Refused` if an unfinished operation uses a repository, or is changing its claim."""
    for item in operations:
        uses_repository = item.repository == record.path and not item.is_finished
        changes_claim = item.claim == record.volume.claim and item.changes_volume
        if uses_repository or changes_claim:
            command = f"ls {item.claim} --wait" if item.is_running else f"confirm {item.claim}"
            raise Refused(
                f"The backups are in use: {item.subject} is in phase {item.phase}.",
                f"Run `fairlead volume {command} --cluster {item.cluster}` first.",
                reason=Reason.OPERATION_IN_PROGRESS,
            )
