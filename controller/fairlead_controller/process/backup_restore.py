"""Backs up and restores the controller's database on the controller's machine.

A restored database is older than the agents' state. A restore therefore increments the fleet's generation, and the
controller only observes. Nothing is changed until an admin has reviewed the plan and confirmed it with `fairlead fleet
confirm`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.user import User
from fairlead_controller.ports import Clock
from fairlead_controller.process.address import store_address
from fairlead_controller.process.restored_fleet_ca import keep_newer_fleet_ca, read_fleet_ca_state
from fairlead_controller.process.setup import (
    create_data_dir,
    get_default_key_source,
    make_local_audit_line,
    read_fleet_and_ca,
)
from fairlead_controller.reconcile.recovery import mark_nodes_unseen
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite import backup as sqlite_backup
from fairlead_controller.store.sqlite import restore as sqlite_restore
from fairlead_controller.store.sqlite.process_lock import DataDirLock
from fairlead_controller.store.sqlite_store import SqliteStore, require_database
from fairlead_wire.errors import Exists, FairleadError, Refused


@dataclass(frozen=True)
class RestoreResult:
    """The result of restoring the database from a backup.

    `replaced` is the new path of the previous database, or None if there was none. `revoked` is the number of revoked
    join tokens. `has_revocations` is whether the user revocations since the backup could be read from the previous
    database. `s3_settings` is the S3 storage that the restored controller uses. `restoring_clusters` had a
    running etcd restore when the backup was created.
    """

    fleet: FleetRecord
    replaced: Path | None
    revoked: int
    has_revocations: bool
    s3_settings: S3Settings | None = None
    restoring_clusters: tuple[str, ...] = ()


def create_backup(data_dir: Path, out: Path | None, clock: Clock) -> Path:
    """Back up the database and return the backup's path. Works while the controller runs.

    Raises `Missing`, `Exists` or `StorageFault`.
    """
    require_database(data_dir)
    target = out or data_dir / sqlite_backup.BACKUP_DIR / f"by-hand-{_format_timestamp(clock.now())}.db"
    if target.exists():
        raise Exists(f"{target} already exists.", "Remove the file, or choose another path with --out.")
    sqlite_backup.write_backup(data_dir, target)
    return target


async def restore_backup(
    data_dir: Path, source: Path, key: KeySource | None, clock: Clock, address: str = ""
) -> RestoreResult:
    """Replace the database with the backup at `source`, and keep the previous database under another name.

    `address` is the controller's new hostname or IP address, or empty to keep it.

    Raises `Refused` while a controller uses the data directory, or if the backup belongs to another fleet. Also raises
    `Missing`, `Invalid` or `StorageFault`.
    """
    with lock_data_dir(data_dir):
        return await restore_with_lock_held(data_dir, source, key, clock, address)


@contextmanager
def lock_data_dir(data_dir: Path) -> Iterator[None]:
    """Create the data directory if it is missing, and lock it. Raises `Refused` while a controller uses it."""
    create_data_dir(data_dir)
    lock = DataDirLock(data_dir)
    try:
        yield
    finally:
        lock.release()


async def restore_with_lock_held(
    data_dir: Path, source: Path, key: KeySource | None, clock: Clock, address: str
) -> RestoreResult:
    """Prepare a database backup in a scratch directory, and then replace the controller's database with it."""
    current_fleet = await asyncio.to_thread(sqlite_restore.read_fleet_identity, data_dir)
    epochs = await asyncio.to_thread(sqlite_restore.read_revocation_epochs, data_dir)
    current_ca = await read_fleet_ca_state(data_dir, key) if current_fleet else None
    with sqlite_restore.use_scratch_dir(data_dir) as scratch_dir:
        await asyncio.to_thread(sqlite_restore.copy_backup, source, scratch_dir)
        store = _open_backup(scratch_dir, data_dir, key)
        try:
            fleet, revoked = await store.write(
                lambda repositories: mark_restored(repositories, source, current_fleet, clock.now())
            )
            await store.write(lambda repositories: _reapply_revocations(repositories, epochs or {}, clock.now()))
            await store.write(lambda repositories: keep_newer_fleet_ca(repositories, current_ca, clock.now()))
            if address:
                fleet = await store.write(partial(store_address, fleet=fleet, host=address, now=clock.now()))
            s3_settings = await store.read(lambda repositories: repositories.s3_settings.get())
            clusters = await store.read(lambda repositories: repositories.clusters.all())
        finally:
            await store.close()
        replaced = await asyncio.to_thread(
            sqlite_restore.replace_database, data_dir, scratch_dir, _format_timestamp(clock.now())
        )
    restoring = tuple(cluster.name for cluster in clusters if cluster.phased and cluster.phased.is_running)
    return RestoreResult(fleet, replaced, revoked, epochs is not None, s3_settings, restoring)


def _open_backup(scratch_dir: Path, data_dir: Path, key: KeySource | None) -> SqliteStore:
    """Open a backup. Without `key`, a matching key in the data directory is preferred to the stored location."""
    if key is None and Path((local_key := get_default_key_source(data_dir)).path).exists():
        try:
            return SqliteStore.open_exclusive(scratch_dir, local_key)
        except FairleadError as error:
            with suppress(FairleadError):
                return SqliteStore.open_exclusive(scratch_dir, None)
            raise error from None
    return SqliteStore.open_exclusive(scratch_dir, key)


def mark_restored(
    repositories: Repositories, source: Path, current_fleet: tuple[str, int] | None, now: float
) -> tuple[FleetRecord, int]:
    """Mark a backup's database as restored, and return the fleet record and the number of revoked join tokens.

    `current_fleet` is the fleet ID and generation of the database that is being replaced. The new generation exceeds
    that of both databases. Agents that have seen a higher generation report it.
    """
    fleet, _ = read_fleet_and_ca(repositories, source)
    fleet_id, generation = current_fleet or (fleet.id, 0)
    if fleet_id != fleet.id:
        raise Refused(
            f"The backup belongs to fleet {fleet.id}, but the data directory contains fleet {fleet_id}.",
            "Use an empty directory for --data, or restore a backup of the same fleet.",
        )
    restored = replace(fleet, generation=max(fleet.generation, generation) + 1, restored_at=now)
    repositories.fleets.put(restored)
    mark_nodes_unseen(repositories)
    revoked = _revoke_tokens(repositories, now)
    message = (
        f"Restored the database from {source.name} (fleet generation {restored.generation}). The controller changes "
        "nothing on nodes until an admin runs `fairlead fleet confirm`."
    )
    repositories.events.append(Event("database-restored", message), now)
    repositories.audit.append(make_local_audit_line("restore", source.name), now)
    return restored, revoked


def _revoke_tokens(repositories: Repositories, now: float) -> int:
    """Revoke all valid join tokens and return their number. They may have been used up since the backup."""
    unused = [token for token in repositories.tokens.all() if not token.is_used_up and not token.revoked_at]
    valid = [token for token in unused if token.expires_at > now]
    for token in valid:
        repositories.tokens.revoke(token.id, now)
    return len(valid)


def _reapply_revocations(repositories: Repositories, epochs: Mapping[str, int], now: float) -> None:
    """Repeat the user revocations that happened after the backup was created.

    All dashboard sessions and invitations are also deleted, because they may have ended since the backup.
    """
    repositories.web_sessions.remove(repositories.web_sessions.all())
    for user in repositories.users.all():
        repositories.users.put(replace(user, invitation=""))
    for name, epoch in epochs.items():
        user = repositories.users.get(name) or User(name)
        if user.epoch < epoch:
            repositories.users.put(replace(user.revoke(now), epoch=epoch))


def _format_timestamp(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y%m%dT%H%M%SZ}"
