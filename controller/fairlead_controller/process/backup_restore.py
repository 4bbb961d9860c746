"""Backs up and restores the controller's database on the controller's machine.

A restored database is older than the agents' state. A restore therefore increments the fleet's generation, and the
controller only observes. Nothing is changed until an admin has reviewed the plan and confirmed it with `fairlead fleet
confirm`.

A migration is a restore of the data directory's current SQLite database into an empty PostgreSQL database. It loses
nothing, so it needs no confirmation.
"""

from __future__ import annotations

import asyncio
import math
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.event import DATABASE_RESTORED, Event
from fairlead_controller.model.fleet import FleetRecord, TokenRecord
from fairlead_controller.model.user import User
from fairlead_controller.process import drill
from fairlead_controller.process.address import store_address
from fairlead_controller.process.postgres_restore import PostgresRestore
from fairlead_controller.process.restored_fleet_ca import FleetCaState, keep_newer_fleet_ca, read_fleet_ca_state
from fairlead_controller.process.setup import (
    create_data_dir,
    get_default_key_source,
    make_local_audit_line,
    read_fleet_and_ca,
)
from fairlead_controller.process.shared_dir import transfer_shared_dir
from fairlead_controller.process.takeover.state import REPLACED_FILE, read_state
from fairlead_controller.reconcile.recovery import mark_nodes_unseen
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.opening import DatabaseLocation, connect_postgres, locate_database
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite import backup as sqlite_backup
from fairlead_controller.store.sqlite import restore as sqlite_restore
from fairlead_controller.store.sqlite.process_lock import DataDirLock
from fairlead_controller.store.sqlite_store import SqliteStore, require_database
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Exists, FairleadError, Missing, Refused
from fairlead_wire.util.cancellation import run_shielded


@dataclass(frozen=True)
class RestoreResult:
    """The result of restoring the database from a backup.

    `replaced` is the new path of the previous SQLite database, and `replaced_postgres` is a backup of the previous
    PostgreSQL database. `revoked` has the revoked join tokens. `has_revocations` is whether the user
    revocations since the backup could be read from the previous database. `s3_settings` is the S3 storage that the
    restored controller uses. `restoring_clusters` had a running etcd restore when the backup was created.
    `cleaned_rows` had text that PostgreSQL cannot store.
    """

    fleet: FleetRecord
    replaced: Path | None
    revoked: tuple[TokenRecord, ...]
    has_revocations: bool
    s3_settings: S3Settings | None = None
    restoring_clusters: tuple[str, ...] = ()
    is_migration: bool = False
    replaced_postgres: Path | None = None
    cleaned_rows: int = 0

    def describe_revoked_tokens(self) -> Iterator[str]:
        """Yield the number of revoked join tokens, and how to replace those of autoscalers."""
        if self.revoked:
            yield f"Revoked {len(self.revoked)} join token(s) that may have been used since the backup."
        for token in self.revoked:
            if token.pool:
                days = math.ceil((token.expires_at - token.created_at) / 86_400)
                yield (
                    f"Warning: The autoscaler of pool {token.pool} cannot add servers with join token {token.id}. Run "
                    f"`fairlead node token create --cluster {token.cluster} --pool {token.pool}` with "
                    f"`--count {token.count} --ttl {days}d`, and put the new join command into its user data."
                )


@dataclass(frozen=True)
class TakeoverTarget:
    """The node on which the controller is restored, and the highest fleet generation that its agent has seen."""

    node_id: str
    generation: int


@dataclass(frozen=True)
class _Restore:
    """The options of a restore, and the directory that contains a copy of the backup."""

    location: DatabaseLocation
    source: Path
    key: KeySource | None
    clock: Clock
    address: str
    scratch_dir: Path
    is_drill: bool
    takeover: TakeoverTarget | None
    downloaded_from: S3Settings | None


@dataclass(frozen=True)
class _ReplacedState:
    """The state of a replaced database that a restore must not undo. Each part is None if it is unreadable."""

    fleet: tuple[str, int] | None
    epochs: Mapping[str, int] | None
    ca: FleetCaState | None


def create_backup(data_dir: Path, out: Path | None, clock: Clock, url_file: Path | None = None) -> Path:
    """Back up the database and return the backup's path. Works while the controller runs.

    Raises `Missing`, `Exists` or `StorageFault`.
    """
    location = locate_database(data_dir, url_file)
    target = out or data_dir / sqlite_backup.BACKUP_DIR / f"by-hand-{_format_timestamp(clock.now())}.db"
    with _open_for_backup(location) as copy:
        if target.exists():
            raise Exists(f"{target} already exists.", "Remove the file, or choose another path with --out.")
        if out is None:
            create_data_dir(data_dir)
        sqlite_backup.write_backup(data_dir, target, copy)
    return target


@contextmanager
def _open_for_backup(location: DatabaseLocation) -> Iterator[sqlite_backup.CopyToFile | None]:
    """Yield the function that copies the database, or None for SQLite. Raises `Missing` if there is no fleet."""
    if not location.is_postgres:
        require_database(location.data_dir)
        yield None
        return
    with connect_postgres(location, exclusive=False) as database:
        if not database.has_rows("fleet"):
            raise Missing(
                f"No fleet found in the PostgreSQL database in {location.url_file}.",
                "Check that --database-url-file names the file that the controllers use.",
            )
        yield database.copy_to_file


async def restore_backup(
    data_dir: Path,
    source: Path,
    key: KeySource | None,
    clock: Clock,
    address: str = "",
    url_file: Path | None = None,
    is_drill: bool = False,
) -> RestoreResult:
    """Replace the database with the backup at `source`, and keep the previous database in the data directory.

    `address` is the controller's new hostname or IP address, or empty to keep it. `url_file` selects PostgreSQL.
    `is_drill` leaves the restored database with read-only access to the volume backups in S3.

    Raises `Refused` while a controller uses the data directory or the database, or if the backup belongs to another
    fleet. Also raises `Missing`, `Invalid` or `StorageFault`.
    """
    with lock_data_dir(data_dir):
        return await restore_with_lock_held(data_dir, source, key, clock, address, url_file, is_drill)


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
    data_dir: Path,
    source: Path,
    key: KeySource | None,
    clock: Clock,
    address: str,
    url_file: Path | None = None,
    is_drill: bool = False,
    takeover: TakeoverTarget | None = None,
    downloaded_from: S3Settings | None = None,
) -> RestoreResult:
    """Prepare a database backup in a scratch directory, and then replace the controller's database with it."""
    location = locate_database(data_dir, url_file)
    with sqlite_restore.use_scratch_dir(data_dir) as scratch_dir:
        await asyncio.to_thread(sqlite_restore.copy_backup, source, scratch_dir)
        restore = _Restore(location, source, key, clock, address, scratch_dir, is_drill, takeover, downloaded_from)
        if location.is_postgres:
            return await _restore_into_postgres(restore)
        result = await _prepare_backup(restore, [await _read_replaced_state(data_dir, restore)])
        timestamp = _format_timestamp(clock.now())
        replaced = await asyncio.to_thread(sqlite_restore.replace_database, data_dir, scratch_dir, timestamp)
        (data_dir / REPLACED_FILE).unlink(missing_ok=True)
        return replace(result, replaced=replaced)


async def _restore_into_postgres(restore: _Restore) -> RestoreResult:
    """Replace the fleet in PostgreSQL and the data directory's SQLite database, whichever exist."""
    data_dir = restore.location.data_dir
    scratch_dir = restore.scratch_dir
    with connect_postgres(restore.location, exclusive=True) as database:
        target = PostgresRestore(database, restore.location, scratch_dir)
        previous_dir = await run_shielded(asyncio.to_thread(target.export_previous))
        if previous_dir is None and await asyncio.to_thread(sqlite_restore.has_same_content, data_dir, scratch_dir):
            result = await _prepare_migration(restore)
        else:
            directories = filter(None, (data_dir, previous_dir))
            result = await _prepare_backup(restore, [await _read_replaced_state(path, restore) for path in directories])
        previous_id = result.fleet.id + sqlite_restore.read_lineage(previous_dir) if previous_dir else ""
        imported = await target.replace_database(_format_timestamp(restore.clock.now()))
        # The leader lock proves that the previous owner has stopped. A SQLite file could be a copy of a running one.
        if previous_id:
            await asyncio.to_thread(transfer_shared_dir, data_dir, previous_id, result.fleet.owner_id)
    return replace(
        result,
        replaced=imported.previous_sqlite,
        replaced_postgres=imported.previous_postgres,
        cleaned_rows=imported.cleaned_rows,
    )


async def _read_replaced_state(directory: Path, restore: _Restore) -> _ReplacedState:
    """Read the SQLite database in a directory, which is the data directory or contains an export of PostgreSQL."""
    fleet = await asyncio.to_thread(sqlite_restore.read_fleet_identity, directory)
    epochs = await asyncio.to_thread(sqlite_restore.read_revocation_epochs, directory)
    ca = await read_fleet_ca_state(directory, restore.key) if fleet else None
    if fleet and ca is None and restore.key is None:
        ca = await read_fleet_ca_state(directory, get_default_key_source(restore.location.data_dir))
    return _ReplacedState(fleet, epochs, ca)


async def _prepare_backup(restore: _Restore, replaced: Sequence[_ReplacedState]) -> RestoreResult:
    """Mark the copy of the backup as restored, and apply the state of the replaced databases to it."""
    fleets = [state.fleet for state in replaced if state.fleet]

    def prepare(repositories: Repositories) -> RestoreResult:
        now = restore.clock.now()
        (stored, _) = read_fleet_and_ca(repositories, restore.source)
        # Another fleet sorts last, so that `mark_restored` refuses it.
        newest = max(fleets, key=lambda fleet: (fleet[0] != stored.id, fleet[1]), default=None)
        fleet, revoked = mark_restored(repositories, restore.source, newest, now)
        for state in replaced:
            _reapply_revocations(repositories, state.epochs or {}, now)
            keep_newer_fleet_ca(repositories, state.ca, now)
        if restore.is_drill:
            drill.detach_database(repositories, stored, restore.address, restore.downloaded_from)
        clusters = repositories.clusters.all()
        restoring = tuple(cluster.name for cluster in clusters if cluster.phased and cluster.phased.is_running)
        has_revocations = any(state.epochs is not None for state in replaced)
        return RestoreResult(fleet, None, revoked, has_revocations, repositories.s3_settings.get(), restoring)

    return await _change_backup(restore, prepare)


async def _prepare_migration(restore: _Restore) -> RestoreResult:
    """Record a migration in the copy of the backup.

    The generation increases as for any restore, so agents reject a controller that runs on the old SQLite database.
    """

    def prepare(repositories: Repositories) -> RestoreResult:
        now = restore.clock.now()
        (stored, _) = read_fleet_and_ca(repositories, restore.source)
        fleet = replace(stored, generation=stored.generation + 1)
        repositories.fleets.put(fleet)
        message = f"Migrated the database from SQLite to PostgreSQL (fleet generation {fleet.generation})."
        repositories.events.append(Event("database-migrated", message), now)
        repositories.audit.append(make_local_audit_line("restore", restore.source.name), now)
        return RestoreResult(fleet, None, (), True, repositories.s3_settings.get(), is_migration=True)

    return await _change_backup(restore, prepare)


async def _change_backup(restore: _Restore, prepare: Callable[[Repositories], RestoreResult]) -> RestoreResult:
    """Migrate the copy of the backup to this release's schema, run `prepare` on it, and store the new address."""
    store = _open_backup(restore.scratch_dir, restore.location.data_dir, restore.key)
    try:
        result = await store.write(prepare)
        return replace(result, fleet=await store.write(partial(_set_address, fleet=result.fleet, restore=restore)))
    finally:
        await store.close()


def _set_address(repositories: Repositories, fleet: FleetRecord, restore: _Restore) -> FleetRecord:
    """Store the restored fleet's address, and the mark by which agents and an old controller recognize a takeover.

    The mark belongs to this server and not to the backup. A drill therefore does not inherit it, and a backup from
    before the takeover does not lead the agents back to the lost server.
    """
    host = read_state(restore.location.data_dir).own_host
    if restore.takeover:
        node = repositories.nodes.get(restore.takeover.node_id)
        if node is None:
            raise Refused("This server joined the fleet again after the backup.", "Run the command on another node.")
        host = node.address
        fleet = replace(fleet, generation=max(fleet.generation, restore.takeover.generation + 1))
    new_host = host if host != fleet.addresses.takeover_host else ""
    address = restore.address or new_host
    fleet = replace(fleet, addresses=replace(fleet.addresses, takeover_host=host))
    if address:
        fleet = store_address(repositories, fleet, address, restore.clock.now())
    repositories.fleets.put(fleet)
    return fleet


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
) -> tuple[FleetRecord, tuple[TokenRecord, ...]]:
    """Mark a backup's database as restored, and return the fleet record and the revoked join tokens.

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
    restored = replace(
        fleet, generation=max(fleet.generation, generation) + 1, restored_at=now, lineage=secrets.token_hex(4)
    )
    repositories.fleets.put(restored)
    mark_nodes_unseen(repositories)
    revoked = _revoke_tokens(repositories, now)
    message = (
        f"Restored the database from {source.name} (fleet generation {restored.generation}). The controller changes "
        "nothing on nodes until an admin runs `fairlead fleet confirm`."
    )
    repositories.events.append(Event(DATABASE_RESTORED, message), now)
    repositories.audit.append(make_local_audit_line("restore", source.name), now)
    return restored, revoked


def _revoke_tokens(repositories: Repositories, now: float) -> tuple[TokenRecord, ...]:
    """Revoke all valid join tokens and return them. They may have been used up since the backup."""
    unused = [token for token in repositories.tokens.all() if not token.is_used_up and not token.revoked_at]
    valid = [token for token in unused if token.expires_at > now]
    for token in valid:
        repositories.tokens.revoke(token.id, now)
    return tuple(valid)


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
