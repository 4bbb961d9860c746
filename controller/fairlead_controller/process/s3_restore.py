"""Restores the controller from a backup in S3, with nothing but the encryption key and the S3 credentials."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextlib import aclosing, closing
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead_controller.backups.controller_backup_names import (
    DATABASE_SUFFIX,
    DATABASES_DIR,
    BackupName,
    choose_image_index,
    list_other_lineages,
    list_overlapping,
    parse_backup_names,
    select_lineage,
)
from fairlead_controller.backups.objects.encrypted import EncryptedStore, read_header
from fairlead_controller.backups.objects.s3 import S3Store
from fairlead_controller.backups.s3_options import format_s3_url
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.process import backup_restore, drill, image_backups
from fairlead_controller.process.setup import get_default_key_source
from fairlead_controller.process.shared_dir import find_own_dir
from fairlead_controller.store.encryption import BackupKey, derive_backup_key
from fairlead_controller.store.key_sources import SALT_BYTES, KeySource, find_key
from fairlead_controller.store.sqlite import restore as sqlite_restore
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.reasons import Reason

_FLEET_ID = re.compile(r"[0-9a-f]{12}")
_BACKUP_URL_PATH = re.compile(rf"(?P<fleet>.+)/{DATABASES_DIR}/(?P<file>[^/]+{re.escape(DATABASE_SUFFIX)})")
_MIB = 1024 * 1024
_PROGRESS_STEPS = 10


@dataclass(frozen=True)
class S3RestoreResult:
    """The result of restoring the backup at `url`. `images` is None if the backups include no images."""

    database: backup_restore.RestoreResult
    url: str
    created_at: float
    images: image_backups.RestoredImages | None


@dataclass(frozen=True)
class _FleetBackups:
    """The backups of one fleet, oldest first. The prefix of `settings` is the fleet's directory."""

    settings: S3Settings
    names: list[BackupName]


async def restore_from_s3(
    data_dir: Path,
    settings: S3Settings,
    key: KeySource | None,
    address: str,
    clock: Clock,
    report: Callable[[str], None],
    url_file: Path | None = None,
    is_drill: bool = False,
) -> S3RestoreResult:
    """Restore the newest backup that the key decrypts, and its images. `report` receives progress messages.

    The prefix of `settings` is the one that was configured, a fleet's directory in it, or the path of one backup.
    """
    key = key or get_default_key_source(data_dir)
    await asyncio.to_thread(find_key, key, bytes(SALT_BYTES), lambda _: True)  # report a missing key before any request
    with backup_restore.lock_data_dir(data_dir):
        fleet, backup_key = await _select_fleet(await _find_fleets(settings), key, format_s3_url(settings))
        with closing(S3Store(fleet.settings)) as s3:
            objects = EncryptedStore(s3, backup_key)
            name = fleet.names[-1]
            url = objects.locate(name.database_object)
            _require_one_writer(objects, fleet.names)
            for other in list_other_lineages(fleet.names, name.lineage):
                report(f"The last backup before an earlier restore is {objects.locate(other.database_object)}")
            report(f"Downloading {url}")
            with sqlite_restore.use_scratch_dir(data_dir, "downloading") as download_dir:
                path = await _download_database(objects, fleet.names, download_dir)
                database = await backup_restore.restore_with_lock_held(
                    data_dir, path, key, clock, address, url_file, is_drill, downloaded_from=fleet.settings
                )
            images = await _restore_images(objects, find_own_dir(data_dir, database.fleet.owner_id), name, report)
            if is_drill:
                await drill.download_snapshots(objects, data_dir, backup_key, report)
    return S3RestoreResult(database, url, name.created_at, images)


def _require_one_writer(objects: EncryptedStore, names: list[BackupName]) -> None:
    """Raise `Refused` if the newest backup may be from a copy that ran at the same time as the real controller."""
    if others := list_overlapping(names, names[-1].lineage):
        urls = (
            f"{objects.locate(name.database_object)} ({'restored' if name.lineage else 'never restored'})"
            for name in (*others, names[-1])
        )
        raise Refused(
            "Several copies of this controller wrote backups during the same period.",
            f"Pass the backup of the controller that the nodes used to --from: {', '.join(urls)}.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )


async def _find_fleets(settings: S3Settings) -> list[_FleetBackups]:
    """Return the fleets that have backups at a URL. For the URL of one backup, return its history only."""
    if match := _BACKUP_URL_PATH.fullmatch(settings.prefix):
        fleet = await _list_backups(replace(settings, prefix=match["fleet"]))
        selected = [name for name in parse_backup_names([match["file"]], DATABASE_SUFFIX) if name in fleet.names]
        return [
            replace(fleet, names=[name for name in select_lineage(fleet.names, last.lineage) if name <= last])
            for last in selected
        ]
    with closing(S3Store(settings)) as s3:
        fleet_ids = filter(_FLEET_ID.fullmatch, await s3.list_directories(""))
    prefixes = [settings.prefix, *(f"{settings.prefix}/{fleet_id}".lstrip("/") for fleet_id in fleet_ids)]
    fleets = [await _list_backups(replace(settings, prefix=prefix)) for prefix in prefixes]
    return [fleet for fleet in fleets if fleet.names]


async def _list_backups(settings: S3Settings) -> _FleetBackups:
    with closing(S3Store(settings)) as s3:
        return _FleetBackups(settings, parse_backup_names(await s3.list_names(DATABASES_DIR), DATABASE_SUFFIX))


async def _select_fleet(fleets: list[_FleetBackups], key: KeySource, url: str) -> tuple[_FleetBackups, BackupKey]:
    """Return the only fleet whose backups the key decrypts, with the key for its backups."""
    if not fleets:
        raise Missing(
            f"No controller backup found at {url}.",
            "Use the bucket and prefix that were passed to `fairlead backup set-s3`.",
        )
    matches = [(fleet, backup_key) for fleet in fleets if (backup_key := await _match_key(fleet, key))]
    if not matches:
        raise Refused(
            f"The encryption key {key.path or 'from systemd'} does not match any controller backup at {url}.",
            "Specify the original controller's key with --key-file, or its passphrase with --passphrase-file.",
        )
    if len(matches) > 1:
        raise Refused(
            f"The encryption key matches the backups of {len(matches)} fleets at {url}.",
            f"Pass one of these URLs to --from: {', '.join(format_s3_url(fleet.settings) for fleet, _ in matches)}.",
        )
    return matches[0]


async def _match_key(fleet: _FleetBackups, key: KeySource) -> BackupKey | None:
    """Return the key for a fleet's backups, or None if the newest backup with a valid header needs another key."""
    with closing(S3Store(fleet.settings)) as s3:
        for name in reversed(fleet.names):
            try:
                header = await read_header(s3, name.database_object)
            except (Missing, Invalid) as error:
                if error.reason == Reason.SNAPSHOT_INCOMPATIBLE:
                    raise
                continue
            return await asyncio.to_thread(find_backup_key, key, header.salt, header.key_id)
    return None


def find_backup_key(source: KeySource, salt: bytes, key_id: str) -> BackupKey | None:
    """Return the backup key with this ID, or None if `source` provides another encryption key."""
    key = find_key(source, salt, lambda key: derive_backup_key(key, salt).id == key_id)
    return derive_backup_key(key, salt) if key else None


async def _download_database(objects: EncryptedStore, names: list[BackupName], directory: Path) -> Path:
    """Decrypt the last backup into a file and return its path. Raises `Invalid` or `OSError`."""
    path = directory / f"{names[-1]}.db"
    try:
        with path.open("xb") as file:
            async with aclosing(objects.read(names[-1].database_object)) as chunks:
                async for chunk in chunks:
                    file.write(chunk)
    except Invalid as error:
        if len(names) > 1:
            error.next_step = f"Restore the previous backup with `--from {objects.locate(names[-2].database_object)}`."
        raise
    return path


async def _restore_images(
    objects: EncryptedStore, shared_dir: Path, backup: BackupName, report: Callable[[str], None]
) -> image_backups.RestoredImages | None:
    """Restore the images that belong to a backup, if there are any, and report progress in a few steps."""
    reported_steps: set[int] = set()

    def report_progress(done_bytes: int, total_bytes: int) -> None:
        if (step := done_bytes * _PROGRESS_STEPS // max(total_bytes, 100 * _MIB)) not in reported_steps:
            reported_steps.add(step)
            report(f"Downloading images: {done_bytes // _MIB} of {-(-total_bytes // _MIB)} MiB")

    try:
        index = choose_image_index(await image_backups.list_image_indexes(objects), backup)
        return await image_backups.restore_images(objects, shared_dir, index, report_progress) if index else None
    except FairleadError as error:
        raise Refused(
            f"The database was restored, but not the images. {error.message}",
            f"{error.next_step} Then run this command again, or start the controller and run `fairlead images bundle "
            "import`.",
            reason=error.reason,
        ) from None
