"""The gRPC service for the fleet's S3 storage and the controller's backups in it."""

from __future__ import annotations

import asyncio
from typing import Any

from fairlead.api.v1 import backups_pb2, backups_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.backups.s3_options import S3Options, format_s3_url, parse_s3_options
from fairlead_controller.model.backups.node_backups import NodeBackup
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.disk_usage import ControllerBackup, ControllerBackupStatus
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import ControllerBackups
from fairlead_wire.errors import Refused
from fairlead_wire.security.s3_credentials import S3Credentials
from fairlead_wire.util.atomic_files import read_or_empty


class BackupService(backups_pb2_grpc.BackupServiceServicer):
    """Shows, sets and deletes the fleet's S3 storage, and backs up the controller on demand."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def GetBackupSettings(
        self, request: backups_pb2.GetBackupSettingsRequest, context: Any
    ) -> backups_pb2.GetBackupSettingsResponse:
        """Return the S3 storage without its secret, and the state of the controller's backups."""
        settings = await self._deps.store.read(lambda repositories: repositories.s3_settings.get())
        return backups_pb2.GetBackupSettingsResponse(settings=self._build_settings_message(settings))

    async def SetS3Storage(
        self, request: backups_pb2.SetS3StorageRequest, context: Any
    ) -> backups_pb2.SetS3StorageResponse:
        """Test S3 storage, and save its settings if the test passes."""
        s3 = request.s3
        credentials = S3Credentials(s3.access_key_id, request.secret_access_key, request.session_token)
        settings = parse_s3_options(
            S3Options(
                s3.url,
                credentials,
                s3.endpoint,
                s3.region,
                request.ca_file,
                s3.include_images,
                s3.addressing_style,
                s3.use_proxy,
            )
        )
        is_versioned = await self._require_backups().check_storage(settings)

        def store_settings(repositories: Repositories) -> None:
            repositories.s3_settings.put(settings)
            message = f"Set the S3 storage for backups to {_describe_storage(settings)}."
            mutations.record_event(repositories, self._deps.clock.now(), "s3-storage-set", message)

        await mutations.commit_change(self._deps, store_settings, self._apply_settings)
        return backups_pb2.SetS3StorageResponse(settings=self._build_settings_message(settings), versioned=is_versioned)

    async def DeleteS3Storage(
        self, request: backups_pb2.DeleteS3StorageRequest, context: Any
    ) -> backups_pb2.DeleteS3StorageResponse:
        """Delete the S3 settings, if there are any. The bucket's content is kept."""

        def delete_settings(repositories: Repositories) -> bool:
            if (settings := repositories.s3_settings.get()) is None:
                return False
            repositories.s3_settings.remove()
            message = f"Stopped using the S3 storage {_describe_storage(settings)}."
            mutations.record_event(repositories, self._deps.clock.now(), "s3-storage-removed", message)
            return True

        deleted = await mutations.commit_change(self._deps, delete_settings, self._apply_settings)
        return backups_pb2.DeleteS3StorageResponse(deleted=deleted)

    async def CreateControllerBackup(
        self, request: backups_pb2.CreateControllerBackupRequest, context: Any
    ) -> backups_pb2.CreateControllerBackupResponse:
        """Upload a backup of the controller."""
        backup = await self._require_backups().create()
        await mutations.commit_change(
            self._deps,
            lambda repositories: mutations.record_event(
                repositories, self._deps.clock.now(), "backup-created", f"Backed up the controller to {backup.url}."
            ),
        )
        return backups_pb2.CreateControllerBackupResponse(backup=_build_backup_message(backup))

    async def ExportEncryptionKey(
        self, request: backups_pb2.ExportEncryptionKeyRequest, context: Any
    ) -> backups_pb2.ExportEncryptionKeyResponse:
        """Return the key file in the data directory. A key that the user keeps elsewhere never leaves the server."""
        path = self._deps.key_file
        content = await asyncio.to_thread(read_or_empty, path) if path else b""
        if content:
            now = self._deps.clock.now()
            message = "Exported the encryption key."
            await mutations.commit_change(
                self._deps, lambda stored: mutations.record_event(stored, now, "encryption-key-exported", message)
            )
        return backups_pb2.ExportEncryptionKeyResponse(key_file=content)

    def _require_backups(self) -> ControllerBackups:
        if self._deps.controller_backups is None:
            raise Refused("This controller has no data directory to back up.", "Use `fairlead-controller serve`.")
        return self._deps.controller_backups

    async def _apply_settings(self, result: object) -> None:
        """Start the uploads of the controller's backup and of all snapshots."""
        if self._deps.controller_backups is not None:
            await self._deps.controller_backups.reload_settings()
        for cluster in await self._deps.store.read(lambda repositories: repositories.clusters.all()):
            self._deps.backups.wake(cluster.name)

    def _build_settings_message(self, settings: S3Settings | None) -> backups_pb2.BackupSettings:
        on_nodes = self._deps.get_node_backups()
        message = self._build_s3_message(settings) if settings else backups_pb2.BackupSettings()
        message.node_backups.extend(map(_build_node_backup_message, on_nodes.backups))
        message.is_comparing = on_nodes.is_comparing
        message.newer_file = str(on_nodes.newer_copy or "")
        return message

    def _build_s3_message(self, settings: S3Settings) -> backups_pb2.BackupSettings:
        backups = self._deps.controller_backups
        status = backups.get_status() if backups else ControllerBackupStatus()
        return backups_pb2.BackupSettings(
            s3=backups_pb2.S3Storage(
                url=format_s3_url(settings),
                endpoint=settings.endpoint,
                region=settings.region,
                access_key_id=settings.access_key_id,
                include_images=settings.include_images,
                has_private_ca=bool(settings.ca_bundle),
                addressing_style=settings.addressing_style,
                use_proxy=settings.use_proxy,
                has_session_token=bool(settings.session_token),
            ),
            latest_backup=_build_backup_message(status.latest) if status.latest else None,
            failure=f"{status.failure} {status.next_step}".strip(),
            failure_time=to_timestamp(status.failing_since),
        )


def _describe_storage(settings: S3Settings) -> str:
    return f"{format_s3_url(settings)} at {settings.endpoint or 'Amazon S3'}"


def _build_node_backup_message(backup: NodeBackup) -> backups_pb2.NodeBackup:
    return backups_pb2.NodeBackup(
        node=format_resource_name(NODES, backup.node),
        file=str(backup.newest or ""),
        create_time=to_timestamp(backup.newest.created_at if backup.newest else 0),
        failure=backup.failure,
    )


def _build_backup_message(backup: ControllerBackup) -> backups_pb2.ControllerBackup:
    return backups_pb2.ControllerBackup(
        url=backup.url, create_time=to_timestamp(backup.created_at), has_images=backup.has_images
    )
