"""A cluster's snapshot schedule, the time of its next snapshot, and the plan's notices about backup schedules."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.spec_sections.backups import BackupSettings, VolumeBackupSettings
from fairlead_controller.plan.operations.copy_placement import COPY_ANNOTATION, get_copy_schedule
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_wire.protocol.snapshots import parse_snapshot_time

FIRST_SNAPSHOT_SECONDS = 600.0
"""The longest time from the creation of a cluster to its first snapshot."""
CLOCK_TOLERANCE_SECONDS = 3600.0
"""A snapshot that is dated further in the future was created while the controller's clock was wrong."""


@dataclass(frozen=True)
class SnapshotPeriod:
    """The Unix times between which snapshots count for the schedule and for retention.

    `start` is the creation of the cluster. Older snapshots belong to a deleted cluster with the same name.
    """

    start: float
    now: float

    def select(self, records: Iterable[SnapshotRecord], kind: SnapshotKind) -> list[SnapshotRecord]:
        """Return the period's snapshots of one kind, newest first.

        The time in the name is used, because it comes from the controller's clock instead of a node's.
        """
        selected = (
            record
            for record in records
            if record.kind is kind
            and int(self.start) <= parse_snapshot_time(record.name) <= self.now + CLOCK_TOLERANCE_SECONDS
        )
        return sorted(selected, key=lambda record: record.name, reverse=True)

    def put_future_last(self, records: Iterable[SnapshotRecord]) -> tuple[SnapshotRecord, ...]:
        """Move the snapshots from a clock that was ahead to the end, so that they replace no later snapshot."""
        return tuple(sorted(records, key=lambda record: record.named_at > self.now + CLOCK_TOLERANCE_SECONDS))


def get_schedule(cluster: Cluster) -> BackupSettings | None:
    """Return the settings of the cluster's scheduled snapshots, or None if it has none."""
    settings = cluster.spec.spec.backups or BackupSettings(enabled=cluster.edition >= Edition.SCHEDULED_SNAPSHOTS)
    return settings if settings.enabled else None


def compute_due_time(schedule: BackupSettings, records: Iterable[SnapshotRecord], period: SnapshotPeriod) -> float:
    """Return the Unix time of the next scheduled snapshot, which is in the past if the snapshot is overdue."""
    if scheduled := period.select(records, SnapshotKind.SCHEDULED):
        return parse_snapshot_time(scheduled[0].name) + schedule.interval_seconds
    return period.start + min(schedule.interval_seconds, FIRST_SNAPSHOT_SECONDS)


def list_schedule_impacts(previous: Cluster | None, candidate: Cluster) -> tuple[Impact, ...]:
    """Return the plan's notices that a revision enables, changes or disables a schedule of an existing cluster."""
    if previous is None:
        return ()
    snapshots = get_schedule(previous), get_schedule(candidate)
    volumes = get_volume_schedule(previous), get_volume_schedule(candidate)
    messages = (
        (ImpactKind.BACKUP_SCHEDULE_CHANGED, _describe_change(*snapshots)),
        (ImpactKind.BACKUP_SCHEDULE_CHANGED, _describe_volume_change(*volumes)),
        (ImpactKind.BACKUP_SCHEDULE_CHANGED, _describe_copy_change(previous, candidate)),
        (ImpactKind.DATA_DELETED, _describe_copy_deletion(previous, candidate)),
        (ImpactKind.DATA_DELETED, _describe_snapshot_deletion(previous.spec.spec.backups, *snapshots)),
        (ImpactKind.DATA_DELETED, _describe_volume_deletion(*volumes)),
    )
    return tuple(Impact(kind, f"cluster/{candidate.name}", message) for kind, message in messages if message)


def _describe_snapshot_deletion(
    section: BackupSettings | None, old: BackupSettings | None, new: BackupSettings | None
) -> str:
    if new is not None and section is not None and not section.enabled:  # A disabled schedule keeps its snapshots.
        return "Scheduled snapshots that are older than the retention will be deleted."
    keeps_fewer = old is not None and new is not None and new.retention < old.retention
    return "Older scheduled snapshots will be deleted." if keeps_fewer else ""


def _describe_volume_deletion(old: VolumeBackupSettings | None, new: VolumeBackupSettings | None) -> str:
    if new is None:
        return ""
    if old is None:
        return "If volume backups already exist, those beyond the retention will be deleted, including manual ones."
    counts = zip((old.retention, *old.kept_periods), (new.retention, *new.kept_periods), strict=True)
    keeps_fewer = any(after < before for before, after in counts)
    return "Older volume backups will be deleted, including manual ones." if keeps_fewer else ""


def _describe_volume_change(old: VolumeBackupSettings | None, new: VolumeBackupSettings | None) -> str:
    if new is None:
        return "Scheduled volume backups will be disabled. The existing backups are kept." if old else ""
    freeze = f"Each backup briefly freezes the pods that write to the volume, for at most {new.max_freeze_seconds} s."
    traffic = f"Verification will download {new.weekly_verify_percent}% of each repository per week, and all new data."
    if old is None:
        schedule = _describe_volume_schedule(new)
        return f"Scheduled volume backups will be enabled: {schedule}. {freeze} {traffic}"
    change = (
        f"The volume backup schedule will change from {_describe_volume_schedule(old)} "
        f"to {_describe_volume_schedule(new)}."
    )
    old_counts = (old.retention, *old.kept_periods)
    new_counts = (new.retention, *new.kept_periods)
    has_new_times = (old.interval_seconds, old.daily_window) != (new.interval_seconds, new.daily_window)
    applies = {
        change: has_new_times or old_counts != new_counts,
        f"The freeze limit of volume backups will change. {freeze}": old.max_freeze_seconds != new.max_freeze_seconds,
        traffic: old.weekly_verify_percent != new.weekly_verify_percent,
    }
    return " ".join(sentence for sentence, is_true in applies.items() if is_true)


def _describe_copy_deletion(previous: Cluster, candidate: Cluster) -> str:
    if get_copy_schedule(previous) is None or not previous.spec.spec.addons.local_storage:
        return ""
    effect = "will no longer be copied to other servers. Their copies will be deleted after a week."
    if get_copy_schedule(candidate) is None:
        return f"Local volumes {effect}"
    copied = {name for name, tenant in previous.spec.spec.tenants.items() if tenant.volume_copies}
    names = [
        name for name, tenant in candidate.spec.spec.tenants.items() if name in copied and not tenant.volume_copies
    ]
    return f"The volumes of tenant {', '.join(sorted(names))} {effect}" if names else ""


def _describe_copy_change(previous: Cluster, candidate: Cluster) -> str:
    old, new = (
        get_copy_schedule(item) if item.spec.spec.addons.local_storage else None for item in (previous, candidate)
    )
    if new is None:
        return ""
    is_extended = previous.edition < Edition.VERSION_0_7 <= candidate.edition
    if old and (old.interval_seconds, old.retention) == (new.interval_seconds, new.retention) and not is_extended:
        return ""
    return (
        f"Each local volume will be copied to another server {_describe_schedule(new)}, and one for each day of the "
        "last week. A single server keeps the copies itself. A copy of a changed volume briefly freezes the pods that "
        f"write to it, for at most {new.max_freeze_seconds} s. The copies never fill a disk. To opt out, set "
        f"`spec.backups.volumeCopies: false`, or annotate a PVC with `{COPY_ANNOTATION}=false`."
    )


def _describe_volume_schedule(settings: VolumeBackupSettings) -> str:
    days, weeks, months = settings.kept_periods
    details = f"keeping the newest {settings.retention}, {days} daily, {weeks} weekly and {months} monthly"
    if settings.window:
        details += f", window {settings.window} UTC"
    return f"every {settings.interval} ({details})"


def _describe_change(old: BackupSettings | None, new: BackupSettings | None) -> str:
    if new is None:
        return "Scheduled etcd snapshots will be disabled. The existing snapshots are kept." if old else ""
    if old is None:
        return (
            f"Scheduled etcd snapshots will be enabled: {_describe_schedule(new)}. Each snapshot uses disk space on "
            "the controller. To change the schedule, set `spec.backups`."
        )
    if (old.interval_seconds, old.retention) == (new.interval_seconds, new.retention):
        return ""
    return f"The etcd snapshot schedule will change from {_describe_schedule(old)} to {_describe_schedule(new)}."


def _describe_schedule(schedule: BackupSettings | VolumeBackupSettings) -> str:
    return f"every {schedule.interval} (keeping {schedule.retention})"
