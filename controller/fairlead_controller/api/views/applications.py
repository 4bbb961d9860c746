"""Builds the API messages of a cluster's applications, off-site backups and volume copies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead.api.v1 import applications_pb2
from fairlead.api.v1.applications_pb2 import OffSiteBackup
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.snapshot import CopyLocation
from fairlead_controller.model.disk_usage import ControllerBackup
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.volume_copy_health import CopyHealth
from fairlead_controller.volumes.execution.survey import may_have_volumes
from fairlead_wire.applications.messages import build_summary_message

MAX_LISTED_COPIES = 100
MAX_HIDDEN_FAILURES = 2
"""The last report is still shown after these, because an API server restarts during many changes."""


def build_application_summary(status: ApplicationStatus) -> applications_pb2.ApplicationSummary:
    """Return the summary, or the reason why there is none."""
    if status.failures > MAX_HIDDEN_FAILURES:
        return applications_pb2.ApplicationSummary(error=status.error)
    if status.report is None:
        return applications_pb2.ApplicationSummary(error="No agent has reported them yet.")
    return build_summary_message(status.report, status.outdated_report_at)


def summarize_volume_copies(copies: Sequence[CopyHealth]) -> applications_pb2.VolumeCopySummary:
    """Return the newest copy of each volume that should have one, with the least protected volumes first."""
    dated = [(item.backup.created_at if item.backup else 0.0, item) for item in copies]
    dated.sort(key=lambda pair: (pair[0], pair[1].volume.claim))
    volumes = [
        applications_pb2.NewestVolumeCopy(
            claim=item.volume.claim, node=item.volume.node, copy_node=item.holder, copy_time=to_timestamp(created_at)
        )
        for created_at, item in dated[:MAX_LISTED_COPIES]
    ]
    copied = sum(item.backup is not None for item in copies)
    return applications_pb2.VolumeCopySummary(total_volumes=len(copies), copied_volumes=copied, volumes=volumes)


def list_off_site_backups(
    facts: ClusterFacts, storage: S3Settings | None, controller: ControllerBackup | None
) -> Iterator[OffSiteBackup]:
    """Yield each kind of data that a recovery needs, with its newest backup in S3."""
    if may_have_volumes(facts.cluster, facts.volumes.inventory):
        yield _build_volume_backup(facts, storage)
    yield _build_backup("etcd", storage, facts.backups.interval_seconds > 0, _find_newest_s3_snapshot_time(facts))
    yield _build_backup("controller", storage, True, controller.created_at if controller else 0.0)
    images_at = controller.created_at if controller and controller.has_images else 0.0
    yield _build_backup("images", storage, storage is not None and storage.include_images, images_at)


def _build_volume_backup(facts: ClusterFacts, storage: S3Settings | None) -> OffSiteBackup:
    """Return the entry for all volumes. It has the time of the volume whose newest backup is the oldest."""
    volumes = [item for item in facts.volumes.volumes if not item.volume.is_excluded]
    times = [item.backup.created_at for item in volumes if item.backup]
    backup = _build_backup("volumes", storage, facts.volumes.interval_seconds > 0, min(times, default=0.0))
    backup.total_items = len(volumes)
    if storage is not None:
        backup.backed_up_items = len(times)
    settings = facts.cluster.spec.spec.backups
    backup.has_setting = settings is not None and settings.volumes is not None
    return backup


def _find_newest_s3_snapshot_time(facts: ClusterFacts) -> float:
    """Return the Unix time of the newest etcd snapshot in S3 that is not in the future, or 0."""
    times = (
        record.created_at
        for record in facts.backups.snapshots
        if record.created_at <= facts.now and any(copy.location is CopyLocation.S3 for copy in record.copies)
    )
    return max(times, default=0.0)


def _build_backup(kind: str, storage: S3Settings | None, is_scheduled: bool, created_at: float) -> OffSiteBackup:
    if storage is None:
        return OffSiteBackup(kind=kind, state=applications_pb2.OFF_SITE_BACKUP_STATE_NO_STORAGE)
    state = applications_pb2.OFF_SITE_BACKUP_STATE_NOT_SCHEDULED
    if is_scheduled:
        state = applications_pb2.OFF_SITE_BACKUP_STATE_SCHEDULED
    return OffSiteBackup(kind=kind, state=state, backup_time=to_timestamp(created_at))
