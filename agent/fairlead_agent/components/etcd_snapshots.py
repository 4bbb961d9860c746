"""Creates and verifies snapshots of this node's etcd with the tools in its image, and stores them next to its data.

A snapshot consists of NAME.db and NAME.json, which has the file's digest and the status from `etcdutl`. The JSON file
is written first and deleted last, so that a crash never leaves a large file that is not listed. A database file alone
is unverified and does not count. Snapshots belong to no ledger or footprint, so they remain after the cluster is
deleted.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import re
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from fairlead_agent.components.etcd_disk import (
    FULL_DISK_ERROR,
    build_full_disk_failure,
    explain_disk_errors,
    require_free_space,
)
from fairlead_agent.components.etcd_tools import (
    find_etcd,
    get_last_line,
    parse_snapshot_status,
    run_etcdctl,
    run_etcdutl,
)
from fairlead_agent.components.snapshot_download import SnapshotSource, download_snapshot
from fairlead_agent.config import ETCD_DATABASE, ETCD_DIRECTORY
from fairlead_agent.effects import HostFailure, PermanentFailure
from fairlead_agent.effects import SnapshotDamaged as SnapshotDamaged
from fairlead_agent.host.files import READ_BLOCK_BYTES, hash_file
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.port import Container, Runtime, RuntimeFailure
from fairlead_wire.protocol.snapshots import Snapshot, parse_cluster_name
from fairlead_wire.util.atomic_files import remove_file, sync_directory, write_private

SNAPSHOT_DIRECTORY = f"{ETCD_DIRECTORY}/snapshots"
SAVE_TIMEOUT_SECONDS = 480.0
"""An etcd database has at most 8 GiB, which takes seven minutes at 20 MiB/s."""
VERIFY_TIMEOUT_SECONDS = 90.0
_SHA256_PATTERN = re.compile("[0-9a-f]{64}")

StatusReader = Callable[[str], Awaitable[dict[str, Any]]]
"""Returns the result of `etcdutl snapshot status` for a host path. Raises `HostFailure` if the file is unreadable."""


class EtcdSnapshots:
    """Creates, downloads, lists, streams and deletes the etcd snapshots on this node.

    `wall` returns Unix time. `source` streams a snapshot from the controller.
    """

    def __init__(
        self, runtime: Runtime, paths: HostPaths, wall: Callable[[], float], source: SnapshotSource | None = None
    ) -> None:
        self._runtime, self._paths, self._wall, self._source = runtime, paths, wall, source
        self._write_lock = asyncio.Lock()

    async def create(self, name: str, keep: int, keep_all: bool = False) -> Snapshot:
        """Save and verify a snapshot, then delete all but the newest `keep` of its cluster, unless `keep_all` is set.

        An existing snapshot with this name is returned unchanged. Raises `HostFailure`.
        """
        _validate_name(name)
        try:
            async with self._write_partial(name) as partial:
                if existing := await asyncio.to_thread(self._find_snapshot, name):
                    return existing
                etcd = await self._require_etcd_container()
                await asyncio.to_thread(self._require_space_for_database)
                await self._save_snapshot(etcd, partial.name)
                status = await self._verify_snapshot(etcd, partial.name)
                snapshot = await asyncio.to_thread(self._commit_snapshot, name, partial, status, self._wall())
                if not keep_all:
                    await asyncio.to_thread(self._prune, snapshot, max(1, keep))
                return snapshot
        except RuntimeFailure as failure:
            raise HostFailure(str(failure)) from None

    async def create_from_data(self, name: str, read_status: StatusReader) -> Snapshot:
        """Save the database of the stopped etcd member as a snapshot. Raises `HostFailure` or `RuntimeFailure`."""
        _validate_name(name)
        async with self._write_partial(name) as partial:
            await asyncio.to_thread(self._require_space_for_database)
            await asyncio.to_thread(_copy_with_checksum, self._paths.resolve(ETCD_DATABASE), partial)
            status = await read_status(f"{SNAPSHOT_DIRECTORY}/{partial.name}")
            return await asyncio.to_thread(self._commit_snapshot, name, partial, status, self._wall())

    async def ensure_local(self, name: str, sha256: str) -> str:
        """Return the host path of a snapshot's file, and download it unless the node has an intact copy.

        Raises `SnapshotDamaged` if no intact copy exists, or another `HostFailure`.
        """
        _validate_name(name)
        if not _SHA256_PATTERN.fullmatch(sha256):
            raise PermanentFailure(f"invalid SHA-256 checksum {sha256[:80]!r} for snapshot {name}")
        with explain_disk_errors(SNAPSHOT_DIRECTORY):
            is_intact = await asyncio.to_thread(self._has_intact_copy, name, sha256)
        if not is_intact:
            await self._download(name, sha256)
        return f"{SNAPSHOT_DIRECTORY}/{name}.db"

    async def delete(self, name: str) -> None:
        """Delete a snapshot if it exists. Raises `HostFailure`."""
        _validate_name(name)
        with explain_disk_errors(SNAPSHOT_DIRECTORY):
            await asyncio.to_thread(self._delete_files, name)

    async def list_all(self) -> tuple[Snapshot, ...]:
        """Return all snapshots, newest first. Raises `HostFailure`."""
        with explain_disk_errors(SNAPSHOT_DIRECTORY):
            return await asyncio.to_thread(self._read_snapshots)

    async def open(self, name: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a snapshot's database file as a stream. Raises `HostFailure` if the snapshot does not exist."""
        if name not in {snapshot.name for snapshot in await self.list_all()}:
            raise HostFailure(f"snapshot {name[:80]!r} not found on this node")
        with explain_disk_errors(SNAPSHOT_DIRECTORY):
            return await _stream_file(self._directory / f"{name}.db")

    @property
    def _directory(self) -> Path:
        """The snapshot directory, as seen from the agent's container."""
        return self._paths.resolve(SNAPSHOT_DIRECTORY)

    async def _require_etcd_container(self) -> Container:
        if container := await find_etcd(self._runtime):
            return container
        raise HostFailure(
            "no etcd member is running on this node. Run `fairlead cluster show` to see which nodes run etcd"
        )

    @asynccontextmanager
    async def _write_partial(self, name: str) -> AsyncIterator[Path]:
        """Yield the temporary path for a new snapshot, and delete the file unless it was committed."""
        async with self._write_lock:
            with explain_disk_errors(SNAPSHOT_DIRECTORY):
                await asyncio.to_thread(self._prepare_directory)
                partial = self._directory / f".{name}.partial"
                try:
                    yield partial
                finally:
                    await asyncio.to_thread(self._delete_partial_files)

    async def _download(self, name: str, sha256: str) -> None:
        """Download a snapshot and list it. A damaged local copy is replaced only by an intact one."""
        async with self._write_partial(name) as partial:
            if await asyncio.to_thread(self._has_intact_copy, name, sha256):
                return  # A concurrent call has downloaded it.
            if self._source is None:
                raise HostFailure(f"this node has no intact copy of snapshot {name}")
            await download_snapshot(self._source, name, sha256, partial)
            status = await self._try_reading_status(partial.name)
            await asyncio.to_thread(self._clear_name, name)
            await asyncio.to_thread(self._commit_snapshot, name, partial, status, _parse_creation_time(name))

    async def _try_reading_status(self, partial: str) -> dict[str, Any]:
        """Return the status of a downloaded file for its metadata, or nothing if no etcd container can read it."""
        with suppress(HostFailure, RuntimeFailure):
            return await self._verify_snapshot(await self._require_etcd_container(), partial)
        return {}

    def _find_snapshot(self, name: str) -> Snapshot | None:
        """Return the metadata of a snapshot on this node, or None."""
        return _read_metadata(self._directory / f"{name}.json")

    def _has_intact_copy(self, name: str, sha256: str) -> bool:
        """Return whether the node has a snapshot file with this name and checksum."""
        return hash_file(self._directory / f"{name}.db") == sha256

    def _clear_name(self, name: str) -> None:
        """Delete a damaged snapshot file. Any other file with this name is renamed, because it may be the last copy."""
        path, existing = self._directory / f"{name}.db", self._find_snapshot(name)
        digest = hash_file(path)
        if digest and (existing is None or existing.sha256 == digest):
            path.rename(path.with_name(f"{path.name}.{digest[:12]}"))
        self._delete_files(name)

    def _require_space_for_database(self) -> None:
        """Raise `DiskFull` unless a copy of the member's database fits on the disk."""
        database = self._paths.resolve(ETCD_DATABASE)
        require_free_space(self._directory, database.stat().st_size if database.exists() else 0, "save the snapshot")

    def _delete_files(self, name: str) -> None:
        """Delete the database file of a snapshot, and then its metadata."""
        if self._directory.is_dir():
            remove_file(self._directory / f"{name}.db")
            remove_file(self._directory / f"{name}.json")

    def _delete_partial_files(self) -> None:
        """Delete the files of unfinished snapshots, including the temporary file of etcdctl."""
        for leftover in self._directory.glob(".*.partial*"):
            if parse_cluster_name(leftover.name.split(".")[1]):
                leftover.unlink(missing_ok=True)

    def _prepare_directory(self) -> None:
        """Create the snapshot directory, and delete the leftovers of interrupted snapshots."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._delete_partial_files()
        for description in self._directory.glob("*.json"):
            if parse_cluster_name(description.stem) and not description.with_suffix(".db").exists():
                description.unlink(missing_ok=True)

    async def _save_snapshot(self, etcd: Container, partial: str) -> None:
        arguments = ("snapshot", "save", f"{SNAPSHOT_DIRECTORY}/{partial}")
        try:
            await run_etcdctl(self._runtime, etcd, arguments, SAVE_TIMEOUT_SECONDS, "cannot save the etcd snapshot")
        except HostFailure as failure:
            if FULL_DISK_ERROR in str(failure):
                raise build_full_disk_failure(str(failure)) from None
            raise

    async def _verify_snapshot(self, etcd: Container, partial: str) -> dict[str, Any]:
        """Check a snapshot file with etcdutl and return its status. Raises `HostFailure` if it is unreadable."""
        arguments = ("snapshot", "status", f"{SNAPSHOT_DIRECTORY}/{partial}", "-w", "json")
        code, output = await run_etcdutl(self._runtime, etcd, arguments, VERIFY_TIMEOUT_SECONDS)
        status = parse_snapshot_status(output) if code == 0 else None
        if status is None:
            raise HostFailure(f"the etcd snapshot failed verification: {get_last_line(output) or f'exit code {code}'}")
        return status

    def _commit_snapshot(self, name: str, partial_path: Path, status: dict[str, Any], created_at: float) -> Snapshot:
        """Write a snapshot's metadata, and rename its file to the final name. An existing file is never replaced."""
        digest, size = _hash_and_sync(partial_path)
        if (existing := self._find_snapshot(name)) is not None and existing.sha256 == digest:
            return existing
        if (self._directory / f"{name}.db").exists():
            raise PermanentFailure(f"a different snapshot named {name} already exists on this node. Try again")
        snapshot = Snapshot(
            name,
            digest,
            int(status.get("hash", 0)),
            int(status.get("revision", 0)),
            int(status.get("totalKey", 0)),
            size,
            int(created_at * 1000),
            str(status.get("version", "")),
        )
        write_private(self._directory / f"{name}.json", json.dumps(asdict(snapshot), sort_keys=True).encode())
        partial_path.rename(self._directory / f"{name}.db")
        sync_directory(self._directory)
        return snapshot

    def _read_snapshots(self) -> tuple[Snapshot, ...]:
        snapshots = [
            snapshot for path in self._directory.glob("*.json") if (snapshot := _read_metadata(path)) is not None
        ]
        return tuple(sorted(snapshots, key=lambda snapshot: (snapshot.created_ms, snapshot.name), reverse=True))

    def _prune(self, newest: Snapshot, keep: int) -> None:
        """Delete the cluster's oldest snapshots so that `keep` remain.

        The new snapshot is always kept, even if the clock was ahead when others were created.
        """
        others = [snapshot for snapshot in self._read_snapshots() if snapshot.name != newest.name]
        for old in [
            snapshot for snapshot in others if parse_cluster_name(snapshot.name) == parse_cluster_name(newest.name)
        ][keep - 1 :]:
            self._delete_files(old.name)


def _read_metadata(path: Path) -> Snapshot | None:
    """Read a snapshot's JSON file, or return None if it is invalid or its database file is missing."""
    try:
        snapshot = Snapshot(**json.loads(path.read_bytes()))
    except (OSError, ValueError, TypeError):
        return None
    exists = snapshot.name == path.stem and parse_cluster_name(snapshot.name) and path.with_suffix(".db").is_file()
    return snapshot if exists else None


def _validate_name(name: str) -> None:
    """Raise `PermanentFailure` unless `name` is a snapshot name, which is safe to use as a file name."""
    if not parse_cluster_name(name):
        raise PermanentFailure(f"invalid etcd snapshot name {name[:80]!r}")


def _parse_creation_time(name: str) -> float:
    """Return the Unix time in a snapshot's name, or 0 if the name has no valid date."""
    try:
        return datetime.strptime(name[-len("YYYYmmdd-HHMMSS") :], "%Y%m%d-%H%M%S").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0.0


def _copy_with_checksum(database: Path, target: Path) -> None:
    """Copy an etcd database and append its SHA-256, which is the format that `etcdctl snapshot save` writes."""
    hasher = hashlib.sha256()
    target.touch(0o600)
    with database.open("rb") as source, target.open("wb") as sink:
        while block := source.read(READ_BLOCK_BYTES):
            hasher.update(block)
            sink.write(block)
        sink.write(hasher.digest())


def _hash_and_sync(path: Path) -> tuple[str, int]:
    """Flush a file to disk, and return its SHA-256 and size."""
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        os.fsync(file.fileno())
        return digest, os.fstat(file.fileno()).st_size


async def _stream_file(path: Path) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Stream a file through a socket pair, which provides backpressure.

    The sending thread exits at the end of the file or when the reader closes.
    """
    receiver, sender = socket.socketpair()
    file = path.open("rb")

    def send_file() -> None:
        with file, sender, suppress(OSError):
            sender.sendfile(file)

    threading.Thread(target=send_file, name="snapshot", daemon=True).start()
    return await asyncio.open_connection(sock=receiver)
