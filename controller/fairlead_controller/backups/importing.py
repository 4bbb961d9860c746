"""Stores an uploaded etcd snapshot file on the controller."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.backups.copies import SnapshotCopies
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.members import require_cluster
from fairlead_controller.backups.policy.listings import add_copy
from fairlead_controller.backups.records import SnapshotRecords, build_not_found_error
from fairlead_controller.backups.secret_keys import KeyIdScanner, parse_keys
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_controller.model.event import Event
from fairlead_controller.pki.key_archive import archive_keys
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.reasons import Reason

MAX_SNAPSHOT_BYTES = 16 << 30
"""Twice the default size limit of etcd's database, which a cluster's spec can raise."""
TRAILER_BYTES = hashlib.sha256().digest_size
"""etcd appends the SHA-256 of the database to a snapshot."""
_CONTROLLER_COPY = SnapshotCopy(CopyLocation.CONTROLLER)
_SOURCE_HINT = "Use a complete, uncompressed file from `fairlead backup snapshot export` or `etcdctl snapshot save`."


@dataclass(frozen=True)
class SnapshotUpload:
    """A snapshot file that is being uploaded, with the size and checksum that the client announced.

    `encryption_config` has the keys that decrypt its Secrets, if the client sent any.
    """

    cluster: str
    size_bytes: int
    sha256: str
    chunks: AsyncIterator[bytes]
    encryption_config: bytes = field(default=b"", repr=False)


class SnapshotImporter:
    """Imports snapshot files. A file with the content of an existing snapshot becomes a copy of that snapshot."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords, copies: SnapshotCopies) -> None:
        self._deps, self._records, self._copies = deps, records, copies
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def import_snapshot(self, upload: SnapshotUpload, principal: str) -> SnapshotRecord:
        """Check and store an upload, and return its record. Nothing is stored if `FairleadError` is raised."""
        _validate_header(upload)
        keys = parse_keys(upload.encryption_config) if upload.encryption_config else ()
        record = await self._store_file(upload, principal)
        if keys:
            await self._deps.store.write(partial(archive_keys, cluster=record.cluster, versions=keys))
        return record

    async def _store_file(self, upload: SnapshotUpload, principal: str) -> SnapshotRecord:
        cluster = await self._deps.store.read(lambda repositories: repositories.clusters.get(upload.cluster))
        async with self._locks[require_cluster(upload.cluster, cluster).name], aclosing(check_upload(upload)) as chunks:
            records = await self._deps.store.read(lambda repositories: repositories.snapshots.all(upload.cluster))
            for record in records:
                if (record.snapshot.sha256, record.snapshot.size_bytes) == (upload.sha256, upload.size_bytes):
                    with self._records.protect(record.name):
                        return await self._add_copy(record, chunks, principal)
            return await self._add_record(upload, chunks, principal)

    async def _add_record(self, upload: SnapshotUpload, chunks: AsyncIterator[bytes], principal: str) -> SnapshotRecord:
        name = await self._records.reserve_name(upload.cluster)
        try:
            snapshot = Snapshot(name, upload.sha256, 0, 0, 0, upload.size_bytes, int(self._deps.clock.now() * 1000))
            lineage = (await self._records.read_state(upload.cluster)).lineage
            record = SnapshotRecord(snapshot, upload.cluster, SnapshotKind.IMPORTED, lineage=lineage)
            scanner = KeyIdScanner()
            key_id = await self._copies.write(record, _CONTROLLER_COPY, _scan(chunks, scanner))
            record = add_copy(replace(record, secret_key_ids=scanner.key_ids), _CONTROLLER_COPY, key_id)
            await self._records.add(record, _build_event(record, f"Imported etcd snapshot {name}.", principal))
        finally:
            self._records.free_name(name)
        return record

    async def _add_copy(self, record: SnapshotRecord, chunks: AsyncIterator[bytes], principal: str) -> SnapshotRecord:
        """Store the upload unless the controller has an intact copy. The other copies may be lost or damaged."""
        if _CONTROLLER_COPY in record.copies and not await self._copies.check(record, [_CONTROLLER_COPY]):
            async for _ in chunks:
                pass
            return record
        key_id = await self._copies.write(_clear_failure(record), _CONTROLLER_COPY, chunks)
        updated = await self._records.update(
            record.name,
            lambda current: add_copy(_clear_failure(current), _CONTROLLER_COPY, key_id),
            _build_event(record, f"Imported a copy of etcd snapshot {record.name}.", principal),
        )
        if updated is None or updated.is_deleted:
            raise build_not_found_error(record.name, "The snapshot was deleted during the import.")
        return updated


async def check_upload(upload: SnapshotUpload) -> AsyncGenerator[bytes]:
    """Yield an upload's content, and raise `Invalid` unless it matches the header and etcd's own checksum.

    The last bytes are yielded only after the checks, so that a consumer never receives a complete damaged file.
    """
    digest, tail, size_bytes = hashlib.sha256(), b"", 0
    async for chunk in upload.chunks:
        if (size_bytes := size_bytes + len(chunk)) > upload.size_bytes:
            break
        data = tail + chunk
        body, tail = data[:-TRAILER_BYTES], data[-TRAILER_BYTES:]
        digest.update(body)
        if body:
            yield body
    has_valid_trailer = digest.digest() == tail
    digest.update(tail)
    if (size_bytes, digest.hexdigest()) != (upload.size_bytes, upload.sha256):
        raise Invalid(
            "The uploaded data does not have the announced size and SHA-256 checksum. Nothing was imported.",
            "Check that no program is writing to the file, and try again.",
            reason=Reason.SNAPSHOT_DAMAGED,
        )
    if not has_valid_trailer:
        raise _build_damaged_error("the SHA-256 checksum at its end does not match its content")
    yield tail


async def _scan(chunks: AsyncIterator[bytes], scanner: KeyIdScanner) -> AsyncIterator[bytes]:
    async for chunk in chunks:
        scanner.feed(chunk)
        yield chunk


def _validate_header(upload: SnapshotUpload) -> None:
    if not re.fullmatch("[0-9a-f]{64}", upload.sha256):
        raise Invalid("The upload has no valid SHA-256 checksum.", "Send 64 lowercase hexadecimal digits in `sha256`.")
    if upload.size_bytes > MAX_SNAPSHOT_BYTES:
        raise Invalid(f"The file is larger than the limit of {MAX_SNAPSHOT_BYTES >> 30} GiB.", _SOURCE_HINT)
    if upload.size_bytes <= TRAILER_BYTES:
        raise _build_damaged_error(f"it has only {upload.size_bytes} bytes")


def _build_damaged_error(cause: str) -> Invalid:
    return Invalid(
        f"The file is truncated, corrupted or not an etcd snapshot: {cause}. Nothing was imported.",
        _SOURCE_HINT,
        reason=Reason.SNAPSHOT_DAMAGED,
    )


def _clear_failure(record: SnapshotRecord) -> SnapshotRecord:
    """Cancel an eviction, and discard a failed verification, which the replaced copy may have caused."""
    return replace(record, verification=None if record.is_damaged else record.verification, is_evicted=False)


def _build_event(record: SnapshotRecord, message: str, principal: str) -> Event:
    return Event("snapshot-imported", message, record.cluster, principal=principal)
