"""Runs restic commands on nodes against one repository, and keeps the repository's record."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import structlog

from fairlead.agent.v1 import volumes_pb2
from fairlead_controller.model.backups.volumes import (
    EMPTY_FINGERPRINT,
    BackupMethod,
    CheckProgress,
    LostFiles,
    Volume,
    VolumeBackup,
    VolumeRepository,
    get_holder,
)
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_checks import CheckSchedule
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, derive_password
from fairlead_controller.volumes.repositories.damage import build_restore_error, describe_damage, mark_damaged
from fairlead_controller.volumes.repositories.garbage import UploadLog
from fairlead_controller.volumes.repositories.read_back import read_new_files
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

MAX_COMMAND_SECONDS = 48 * 3600.0
DISCARD_TIMEOUT_SECONDS = 3600.0
SOME_FILES_UNREADABLE = 3
_DEFAULT_SETTINGS = VolumeBackupSettings()
_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class PassOptions:
    """How `restic backup` runs. The callbacks are those of its `Grant`."""

    copy: str = ""
    is_final: bool = True
    has_running_writers: bool = False
    ignores_inodes: bool = False
    before_reading: Callable[[], Awaitable[None]] | None = None
    after_reading: Callable[[], Awaitable[None]] | None = None


@dataclass(frozen=True)
class Snapshot:
    """The result of a pass. `has_read_data` is False if restic reports neither new data nor an error."""

    backup: VolumeBackup
    unmodified_files: int
    has_read_data: bool


@dataclass
class ResticRepository:
    """One repository, of which the caller has exclusive use. `grants` is shared with the service for agents."""

    access: ClusterAccess
    catalog: VolumeCatalog
    path: str
    grants: dict[tuple[str, str], Grant]
    count_bytes: Callable[[int], None]
    _unrecorded: list[str] = field(default_factory=list)
    _uploads: UploadLog = field(default_factory=UploadLog)

    async def back_up_copy(
        self, node: str, volume: Volume, copy: str, parent: VolumeBackup | None, **details: Any
    ) -> VolumeBackup:
        """Create and record a backup of a copy, which no pod uses. `details` are fields of the backup."""
        snapshot = await self.run_pass(node, volume, parent, PassOptions(copy))
        return await self.record_backup(volume, replace(snapshot.backup, method=BackupMethod.IDLE, **details))

    async def copy_live(self, node: str, volume: Volume, parent: VolumeBackup | None) -> VolumeBackup:
        """Create a snapshot that may be inconsistent. `close` deletes it, unless `keep_snapshot` is called."""
        return (await self.run_pass(node, volume, parent, PassOptions(is_final=False))).backup

    async def prepare(self, node: str, volume: Volume, copy: str = "") -> VolumeRepository:
        """Check that a volume's directory exists, create the repository if it is new, and return its record."""
        self.access.require_node(node)
        if not await self.access.has_directory(node, volume, copy):
            raise Refused(
                f"The directory {volume.path} does not exist on {node}.",
                f"Mount its disk, or run `fairlead volume restore {volume.claim}`.",
            )
        bucket = self.catalog.bucket
        try:
            return replace(await self.catalog.read(self.path), volume=volume)
        except (Missing, Invalid) as error:
            if get_holder(self.path):  # No restore can find copies without their record.
                await self.catalog.delete_copies(self.path)
            elif isinstance(error, Invalid):
                raise
        if "config" not in await bucket.files.list_names(self.path):
            # restic refuses a repository with the key of an interrupted attempt.
            if not await bucket.files.list_directories(f"{self.path}/data"):
                for name in await bucket.files.list_names(f"{self.path}/keys"):
                    await bucket.unencrypted.delete(f"{self.path}/keys/{name}")
            await self._run_checked(node, volume, "init")
        await self.catalog.write(record := VolumeRepository(self.path, volume))
        return record

    async def restore(
        self,
        node: str,
        volume: Volume,
        copy: str,
        backup: VolumeBackup,
        *,
        may_reuse: bool = True,
        skips_damaged: bool = False,
    ) -> LostFiles:
        """Make a copy of a volume's directory identical to a backup, and compare each file with the backup.

        An existing copy is updated if the agent can prepare it, which also resumes an interrupted restore. Otherwise,
        or if restic fails, the copy is replaced. Damage in the bucket raises `Refused`, unless `skips_damaged` is set.
        """
        can_update = Capability.INCREMENTAL_RESTORE in self.access.require_node(node).facts.capabilities
        if skips_damaged and not can_update:
            raise Refused(
                f"The agent on {node} is too old to skip damaged files.",
                "Run `fairlead fleet agents upgrade`.",
                reason=Reason.AGENT_TOO_OLD,
            )
        if await self.access.has_directory(node, volume, copy):
            if may_reuse and can_update:
                result = await self._download(node, volume, copy, backup, skips_damaged)
                if result.code == 0:
                    return LostFiles(result.lost_file_count, tuple(result.lost_files))
                error = _build_restic_error("restore", node, result)
                _log.warning("restoring the whole volume again", claim=volume.claim, error=error.message)
            await self.access.run_step(node, volume, DISCARD_TIMEOUT_SECONDS, copy=copy, discard=True)
        result = await self._download(node, volume, copy, backup, skips_damaged)
        if result.code:
            raise _build_restic_error("restore", node, result)
        return LostFiles(result.lost_file_count, tuple(result.lost_files))

    async def _download(
        self, node: str, volume: Volume, copy: str, backup: VolumeBackup, skips_damaged: bool
    ) -> volumes_pb2.VolumeResult:
        """Run `restic restore`. Raises `Refused` if it fails because of damage in the bucket."""
        # SELinux forbids removing a label, which restic would try for a backup from a node without SELinux.
        options = ("--target=/restore", "--sparse", "--delete", "--verify", "--no-lock", "--exclude-xattr=*.selinux")
        run = partial(self._run, node, volume, copy=copy, required_bytes=backup.disk_bytes, max_file_bytes=backup.size)
        grant = self._build_grant("restore")
        result = await run(grant, (backup.id, *options))
        findings = await describe_damage(self.catalog.bucket.files, grant.reads.suspects) if result.code else []
        if not findings:
            return result
        with suppress(FairleadError):  # a drill cannot write to the bucket
            await self.catalog.write(mark_damaged(await self.catalog.read(self.path), backup.id))
        if skips_damaged:
            # restic omits `--verify` after an error. This second run compares every file with the backup instead.
            result = await run(self._build_grant("restore"), (backup.id, *options, "--json"), skip_damaged=True)
            if result.code == 0:
                return result
            findings.append(_build_restic_error("restore", node, result).message.rstrip("."))
        raise build_restore_error(backup.id, findings, can_skip=not skips_damaged)

    async def verify(
        self, node: str, volume: Volume, settings: VolumeBackupSettings = _DEFAULT_SETTINGS
    ) -> VolumeRepository:
        """Read back what is new in the bucket, run the due restic checks, and mark the backups as verified."""
        record = await self.catalog.read(self.path)
        last_check = record.last_check
        try:
            listing, has_changed = await read_new_files(self.catalog.bucket.files, record, self.count_bytes)
            needs_check = has_changed or _needs_early_check(record)
            if record.is_suspect:
                await self._check(node, volume, "--read-data")
            else:
                schedule = CheckSchedule(settings, listing.size, listing.pack_prefixes)
                last_check = await self._check_due_slices(node, volume, schedule, last_check)
                if needs_check and last_check is record.last_check:
                    await self._check(node, volume)
        except Refused as error:
            if error.reason != Reason.STORAGE_FAILED:
                is_damaged = record.is_damaged or error.reason == Reason.SNAPSHOT_DAMAGED
                await self.catalog.write(replace(record, is_suspect=True, is_damaged=is_damaged))
            raise
        existing, now = await self._list_snapshots(), self.access.deps.clock.now()
        backups = tuple(
            item if item.verified_at else replace(item, verified_at=now, is_damaged=False, awaits_check=True)
            for item in record.backups
            if item.id in existing
        )
        was_checked = record.is_suspect or needs_check or last_check is not record.last_check
        record = replace(
            record,
            backups=backups,
            read_until=max(record.read_until, listing.newest_at),
            fingerprint=listing.fingerprint,
            unread_fingerprint=EMPTY_FINGERPRINT,
            last_check=last_check,
            is_suspect=False,
            is_damaged=False,
        )
        if was_checked:
            record = record.mark_checked()
        await self.catalog.write(record)
        return record

    async def _check_due_slices(
        self, node: str, volume: Volume, schedule: CheckSchedule, progress: CheckProgress
    ) -> CheckProgress:
        """Decrypt the slices that are due, and return the new progress, or `progress` itself if none was due."""
        now = self.access.deps.clock.now()
        for _ in range(schedule.max_checks_per_backup):
            due_at = schedule.compute_due_time(progress, now)
            if due_at > now:
                break
            number = schedule.choose_slice(progress)
            downloaded = await self._check(node, volume, f"--read-data-subset={number}/{schedule.slice_count}")
            progress = CheckProgress(number, schedule.slice_count, due_at, downloaded, schedule.repository_bytes)
        return progress

    async def _check(self, node: str, volume: Volume, *options: str) -> int:
        """Run `restic check`, and return the number of bytes that it downloaded."""
        return (await self._run_checked(node, volume, "check", "--no-lock", *options)).downloaded_bytes

    async def expire(self, record: VolumeRepository, expired: Collection[VolumeBackup]) -> None:
        """Delete backups. `expiry.cleanup` later deletes the data that only they use."""
        await self.catalog.write(record.expire(expired))
        for backup in expired:
            await self.delete_snapshot(backup.id)

    def keep_snapshot(self, snapshot_id: str) -> None:
        """Exempt a new snapshot from `close`. Unless it is recorded, it is deleted after the operation."""
        self._unrecorded = [other for other in self._unrecorded if other != snapshot_id]

    async def delete_snapshot(self, snapshot_id: str) -> None:
        """Delete a snapshot, which no node may do. Its data stays until the next prune."""
        await self.catalog.bucket.unencrypted.delete(f"{self.path}/snapshots/{snapshot_id}")

    async def close(self) -> None:
        """Delete the snapshots of earlier and failed passes. Their data stays for the operation's retries."""
        with suppress(FairleadError):
            await self._uploads.settle(self.catalog, self.path, self._unrecorded)

    async def record_backup(self, volume: Volume, backup: VolumeBackup) -> VolumeBackup:
        """Turn a final snapshot into a backup."""
        self.keep_snapshot(backup.id)
        backup = replace(backup, namespace_uid=volume.namespace_uid, uploaded_bytes=self._uploads.uploaded_bytes)
        record = self._uploads.add_uploads(await self.catalog.read(self.path))
        await self.catalog.write(replace(record, volume=volume, backups=(backup, *record.backups), unused_since=0.0))
        return backup

    async def renew_backup(self, volume: Volume, backup: VolumeBackup) -> None:
        """Replace the details of a recorded backup."""
        record = await self.catalog.read(self.path)
        backups = tuple(backup if item.id == backup.id else item for item in record.backups)
        await self.catalog.write(replace(record, volume=volume, backups=backups, unused_since=0.0))

    async def record_restore(self, backup_id: str, generation: int) -> None:
        """Record which backup the volume's directory has been replaced with. After an undo, the ID is empty."""
        record = await self.catalog.read(self.path)
        backups = tuple(
            replace(item, restored_generation=generation if item.id == backup_id else 0) for item in record.backups
        )
        if backups != record.backups:
            await self.catalog.write(replace(record, backups=backups))

    async def _list_snapshots(self) -> tuple[str, ...]:
        return await self.catalog.bucket.files.list_names(f"{self.path}/snapshots")

    async def run_pass(self, node: str, volume: Volume, parent: VolumeBackup | None, options: PassOptions) -> Snapshot:
        """Run `restic backup`. `close` deletes the snapshot, unless it is recorded or kept."""
        clock = self.access.deps.clock
        started = clock.now()
        grant = self._build_grant("backup")
        grant.max_upload_bytes = await self.catalog.measure_room()
        grant.before_reading = options.before_reading or grant.before_reading
        grant.after_reading = options.after_reading or grant.after_reading
        await self._uploads.begin_pass(self.catalog, grant)
        existing = await self._list_snapshots()
        tag = "final" if options.is_final else "preliminary"
        arguments = ["/data", "--json", "--no-scan", f"--host={node}", f"--tag={tag}"]
        arguments.append(f"--parent={parent.id}" if parent and parent.id in existing else "--force")
        if options.ignores_inodes:
            arguments.append("--ignore-inode")
        try:
            result = await self._run(node, volume, grant, arguments, options.copy, keeps_cache=not options.is_final)
        finally:
            self._unrecorded += (name for name in grant.snapshots if name not in existing)
        summary = _merge_json_lines(result.output)
        if not _is_accepted(result, options) or summary.get("snapshot_id") not in self._unrecorded:
            raise _build_restic_error("backup", node, result)
        sizes = int(summary["total_bytes_processed"]), int(summary.get("disk_bytes", 0))
        backup = VolumeBackup(summary["snapshot_id"], started, BackupMethod.LIVE, *sizes, clock.now() - started)
        has_read_data = result.code != 0 or summary.get("data_blobs") != 0
        return Snapshot(backup, summary.get("files_unmodified", 0), has_read_data)

    async def _run_checked(self, node: str, volume: Volume, command: str, *arguments: str) -> Grant:
        grant = self._build_grant(command)
        if (result := await self._run(node, volume, grant, arguments)).code:
            raise _build_restic_error(command, node, result)
        return grant

    def _build_grant(self, command: str) -> Grant:
        return Grant(self.catalog.bucket, self.path, command, self.count_bytes)

    async def _run(
        self, node: str, volume: Volume, grant: Grant, arguments: Sequence[str], copy: str = "", **options: Any
    ) -> volumes_pb2.VolumeResult:
        key = self.access.require_node(node).id, self.access.deps.clock.random_bytes(16).hex()
        # Each connection buffers one part of an upload in the controller.
        # The controller detects a stalled bucket, and delays its response during an outage.
        args = (grant.command, "--quiet", "--stuck-request-timeout=2h", "--option=rest.connections=3", *arguments)
        request = volumes_pb2.RunRestic(
            args=args, grant=key[1], password=derive_password(grant.bucket, self.path), **options
        )
        self.grants[key] = grant
        try:
            result = await self.access.run_step(node, volume, MAX_COMMAND_SECONDS, copy=copy, run_restic=request)
            if grant.error:
                raise grant.error
            return result
        finally:
            self.grants.pop(key).error = Refused("The command has ended.")


def _is_accepted(result: volumes_pb2.VolumeResult, options: PassOptions) -> bool:
    """Return whether a pass succeeded. A final one may miss only the files that running pods have deleted."""
    if result.code != SOME_FILES_UNREADABLE:
        return result.code == 0
    if not options.is_final:
        return True
    errors = (line for line in result.output.splitlines() if '"message_type":"error"' in line)
    return options.has_running_writers and all(': no such file or directory"' in line for line in errors)


def _merge_json_lines(output: str) -> dict[str, Any]:
    merged: dict[str, Any] = {}
    for line in output.splitlines():
        with suppress(ValueError, TypeError):
            merged |= json.loads(line)
    return merged


def _build_restic_error(command: str, node: str, result: volumes_pb2.VolumeResult) -> Refused:
    lines = [line for line in result.output.splitlines() if '"disk_bytes"' not in line and '"summary"' not in line]
    detail = " ".join(" ".join(lines[-4:]).split())[-500:].rstrip(".")
    is_damaged = command == "check" and "repository contains errors" in result.output
    return Refused(
        f"`restic {command}` exited with code {result.code} on {node}: {detail}.",
        "See docs/reference/volume-backups.md#troubleshooting.",
        reason=Reason.SNAPSHOT_DAMAGED if is_damaged else "",
    )


def _needs_early_check(record: VolumeRepository) -> bool:
    """Return whether `restic check` must run before its schedule.

    A prune also fails if a backup is incomplete, but only a verification replaces the repository. And until a new copy
    has passed a check, an older one stays, for which its node may have no room.
    """
    has_new_copy = bool(record.holder) and not all(item.verified_at for item in record.backups)
    return has_new_copy or bool(record.cleanup_error)
