"""Converts volumes, their backups and their operations to API messages."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from fairlead.api.v1 import volumes_pb2
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.backups.storages import Bucket, FleetBucket
from fairlead_controller.model.backups.volume_coverage import NoBackupReason, UnsupportedVolume
from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeBackup,
    VolumeInventory,
    VolumeOperation,
    get_holder,
)
from fairlead_controller.plan.operations.volume_recovery import choose_recovery, select_surviving
from fairlead_controller.volumes.cluster.tenant_errors import ASK_ADMIN
from fairlead_controller.volumes.execution.attempts import Attempt
from fairlead_wire.protocol.volumes import get_copy_path

_MEMBER_DESCRIPTIONS: Mapping[str, str] = {
    NoBackupReason.LOST: "The PersistentVolume is missing or bound to another PVC. Ask a fleet admin.",
    NoBackupReason.NO_S3: "The cluster has no storage for off-site backups. Ask a fleet admin.",
    NoBackupReason.NO_SCHEDULE: "The cluster has no schedule for off-site backups. Run `fairlead volume backup --all`.",
}


def format_repository_url(bucket: Bucket, path: str) -> str:
    """Return the location of a repository in S3 as restic accepts it, or its directory on a node."""
    if not isinstance(bucket, FleetBucket):
        return bucket.files.locate(path)
    endpoint = bucket.settings.endpoint or f"https://s3.{bucket.settings.region or 'us-east-1'}.amazonaws.com"
    return f"s3:{endpoint.rstrip('/')}/{bucket.s3.locate(path).removeprefix('s3://')}"


def build_unsupported_message(volume: UnsupportedVolume) -> volumes_pb2.UnsupportedVolume:
    """Describe a claim whose volume cannot be backed up."""
    return volumes_pb2.UnsupportedVolume(
        claim=volume.claim, node=volume.node, capacity=volume.capacity, not_backed_up=_build_reason(volume.reason)
    )


def describe_unsupported_to_member(volumes: Iterable[UnsupportedVolume]) -> list[str]:
    """Return a note for each volume that cannot be backed up, without an admin's commands."""
    return [
        f"PVC {volume.claim} is not backed up. {_MEMBER_DESCRIPTIONS.get(volume.reason, volume.reason.description)}"
        for volume in volumes
    ]


def hide_fleet(listing: volumes_pb2.ListVolumesResponse) -> None:
    """Remove the nodes, the paths and an admin's commands from the volumes in a member's listing."""
    volumes: list[volumes_pb2.Volume | volumes_pb2.UnsupportedVolume] = [*listing.volumes, *listing.unsupported_volumes]
    for volume in volumes:
        volume.ClearField("node")
        if volume.HasField("usage"):
            volume.usage.ClearField("node")
            volume.usage.ClearField("path")
        if description := _MEMBER_DESCRIPTIONS.get(volume.not_backed_up.reason):
            volume.not_backed_up.message = description


def _build_reason(reason: NoBackupReason) -> volumes_pb2.NotBackedUp:
    return volumes_pb2.NotBackedUp(reason=reason, message=reason.description)


@dataclass(frozen=True)
class VolumeMessages:
    """Builds messages with the fleet's bucket, if any, and the progress of the running operations.

    With `is_for_member`, operations and backups name neither nodes, paths, the bucket nor other namespaces.
    """

    bucket: FleetBucket | None
    attempts: Mapping[str, Attempt]
    is_for_member: bool = False

    def build_volume(
        self, inventory: VolumeInventory, claim: str, is_current: bool, schedule_gap: NoBackupReason | None
    ) -> volumes_pb2.Volume:
        """Describe a claim. Only a current listing proves that the claim is missing."""
        backups, volume = inventory.list_backups(claim), inventory.find_volume(claim)
        message = volumes_pb2.Volume(
            claim=claim,
            missing_claim=is_current and volume is None,
            operations=[self.build_operation(item) for item in _list_shown_operations(inventory, claim)],
        )
        for repository, backup in backups[:1]:
            message.capacity, message.size_bytes = repository.volume.capacity, backup.size
            message.project = repository.volume.project
        if volume:
            message.node, message.shared = volume.node, not volume.node
            message.capacity, message.excluded = volume.capacity, volume.is_excluded
            message.project = volume.project
            if recovery := choose_recovery(select_surviving(inventory, [volume.node]), volume):
                message.recovery.CopyFrom(self._build_backup(recovery[1], recovery[0].path))
            if reason := NoBackupReason.EXCLUDED if volume.is_excluded else schedule_gap:
                message.not_backed_up.CopyFrom(_build_reason(reason))
        current_name = inventory.find_volume_name(claim)
        for repository, backup in backups:
            item = self._build_backup(backup, repository.path)
            item.volume = repository.volume.name
            item.earlier_volume = current_name not in ("", item.volume)
            (message.copies if item.is_copy else message.backups).append(item)
        return message

    def build_operation(self, operation: VolumeOperation, is_started: bool = True) -> volumes_pb2.VolumeOperation:
        """Describe a stored or a planned operation."""
        attempt = self.attempts.get(operation.id, Attempt()) if operation.is_running else Attempt()
        previous = operation.source if operation.has_previous and not operation.is_finished else None
        message = volumes_pb2.VolumeOperation(
            id=operation.id if is_started else "",
            claim=operation.claim,
            action=operation.action,
            phase=operation.phase,
            running=is_started and operation.is_running,
            node=operation.node,
            backup=self._build_backup(operation.backup, operation.repository) if operation.backup else None,
            previous_node=operation.source_node if previous else "",
            previous_path=get_copy_path(previous.path, operation.previous_copy) if previous and is_started else "",
            transferred_bytes=attempt.transferred_bytes,
            waits_for=attempt.waits_for,
            error=operation.error,
            lost_files=operation.lost_files.names,
            lost_file_count=operation.lost_files.count,
            create_time=to_timestamp(operation.created_at),
            keeps_previous=previous is not None,
            uses_copy=bool(operation.holder),
            captured=attempt.is_captured or (operation.action is VolumeAction.BACKUP and operation.backup is not None),
            data_mark=operation.mark,
            release=operation.release,
        )
        if self.is_for_member:
            _hide_details(message, operation)
        return message

    def _build_backup(self, backup: VolumeBackup, path: str) -> volumes_pb2.VolumeBackup:
        holder = get_holder(path)
        bucket = None if holder or self.is_for_member else self.bucket
        return volumes_pb2.VolumeBackup(
            id=backup.id,
            method=backup.method,
            damaged=backup.is_damaged,
            size_bytes=backup.size,
            create_time=to_timestamp(backup.created_at),
            verify_time=to_timestamp(backup.verified_at),
            seconds=backup.seconds,
            partner_claims=backup.partners,
            frozen_seconds=backup.frozen_seconds,
            repository=format_repository_url(bucket, path) if bucket else "",
            is_copy=bool(holder),
            node="" if self.is_for_member else holder,
            instant=backup.group,
            purpose=backup.purpose if holder else "",
            release=backup.release,
            unchanged_since_time=to_timestamp(backup.unchanged_since),
        )


def _list_shown_operations(inventory: VolumeInventory, claim: str) -> list[VolumeOperation]:
    """Omit the copies that have ended, unless the last one has failed. A client would take them for later backups."""
    operations = [item for item in inventory.operations if item.claim == claim]
    ended = [item for item in operations if item.noun == "copy" and item.is_finished]
    hidden = {item.id for item in ended if not (item is ended[-1] and item.error)}
    return [item for item in operations if item.id not in hidden]


def _hide_details(message: volumes_pb2.VolumeOperation, operation: VolumeOperation) -> None:
    message.ClearField("node")
    message.ClearField("previous_node")
    message.ClearField("previous_path")
    if message.waits_for:
        message.waits_for = "Waiting for other operations, the cluster or the backup storage."
    if message.error:
        message.error = operation.tenant_error or f"The operation failed. {ASK_ADMIN}"
    if operation.backup and operation.action is VolumeAction.RESTORE and not operation.tenant:
        message.backup.ClearField("partner_claims")  # an admin can restore the backup of any namespace
