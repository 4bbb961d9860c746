"""Stores compressed etcd snapshots and their records as encrypted objects."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from functools import partial

import structlog
from pydantic import TypeAdapter, ValidationError

from fairlead_controller.backups.objects.compression import compress_chunks, decompress_chunks
from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.objects.store import Chunks, read_bytes, verify_chunks, write_bytes
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.reasons import Reason

_log = structlog.get_logger(__name__)

SNAPSHOTS_DIR = "snapshots"
RECORD_SUFFIX = ".json.enc"
COMPRESSED_SUFFIX = ".db.gz.enc"
UNCOMPRESSED_SUFFIX = ".db.enc"
"""Versions up to 0.3.0 wrote this format. They would mistake a compressed file with this suffix for a damaged one."""
CONTENT_SUFFIXES = (COMPRESSED_SUFFIX, UNCOMPRESSED_SUFFIX)
PARALLEL_READS = 8
_RECORD = TypeAdapter(SnapshotRecord)


class StoredSnapshots:
    """The snapshot copies in one object store. Implements `ports.ReplicaStorage`.

    The record is written last and deleted first, so a listed copy is complete.
    """

    def __init__(self, objects: EncryptedStore) -> None:
        self._objects = objects

    @property
    def key_id(self) -> str:
        return self._objects.key_id

    async def write(self, record: SnapshotRecord, chunks: AsyncIterator[bytes]) -> None:
        name = _build_object_name(record.name, COMPRESSED_SUFFIX)
        async with (
            aclosing(_verify_content(record, chunks)) as verified,
            aclosing(compress_chunks(verified)) as compressed,
        ):
            await self._objects.write(name, compressed, 0)  # the size is unknown, so each chunk checks the free space
        await self.write_record(record)

    async def write_record(self, record: SnapshotRecord) -> None:
        # Version 0.3.0 cannot parse a record with a replica, and an eviction applies only to this controller.
        copies = tuple(copy for copy in record.copies if copy not in record.replicas)
        stored = replace(record, copies=copies, is_evicted=False)
        await write_bytes(self._objects, _build_object_name(record.name, RECORD_SUFFIX), _RECORD.dump_json(stored))

    async def read(self, record: SnapshotRecord) -> Chunks:
        name = _build_object_name(record.name, COMPRESSED_SUFFIX)
        try:
            async with (
                aclosing(self._read_content(record.name)) as chunks,
                aclosing(_verify_content(record, chunks)) as content,
            ):
                async for chunk in content:
                    yield chunk
        except Missing:
            raise Missing(
                f"The copy of snapshot {record.name} at {self._objects.locate(name)} does not exist.",
                "Run `fairlead backup snapshot ls` and choose another snapshot.",
                reason=Reason.SNAPSHOT_NOT_FOUND,
            ) from None

    async def delete(self, record: SnapshotRecord) -> None:
        await self.delete_files(record.name)

    async def delete_files(self, snapshot: str) -> None:
        for suffix in (RECORD_SUFFIX, *CONTENT_SUFFIXES):
            await self._objects.delete(_build_object_name(snapshot, suffix))

    async def list_incomplete(self) -> tuple[str, ...]:
        with_content, with_record = await self._list_snapshots()
        return tuple(sorted(with_content - with_record))

    async def list_records(self) -> tuple[SnapshotRecord, ...]:
        with_content, with_record = await self._list_snapshots()
        names = sorted(with_content & with_record)
        records: list[SnapshotRecord | None] = []
        for start in range(0, len(names), PARALLEL_READS):
            records += await asyncio.gather(*map(self._read_record, names[start : start + PARALLEL_READS]))
        return tuple(record for record in records if record is not None)

    async def _list_snapshots(self) -> tuple[set[str], set[str]]:
        """Return the names of the snapshots that have content, and of those that have a record."""
        files = list(filter(is_snapshot_file, await self._objects.list_names(SNAPSHOTS_DIR)))
        return (
            {file.partition(".")[0] for file in files if file.endswith(CONTENT_SUFFIXES)},
            {file.partition(".")[0] for file in files if file.endswith(RECORD_SUFFIX)},
        )

    async def _read_content(self, snapshot: str) -> Chunks:
        """Yield the unverified content from either format. Raises `Missing` if neither exists."""
        try:
            async with (
                aclosing(self._objects.read(_build_object_name(snapshot, COMPRESSED_SUFFIX))) as compressed,
                aclosing(decompress_chunks(compressed, partial(_build_damaged_error, snapshot))) as chunks,
            ):
                async for chunk in chunks:
                    yield chunk
        except Missing:
            async with aclosing(self._objects.read(_build_object_name(snapshot, UNCOMPRESSED_SUFFIX))) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def _read_record(self, snapshot: str) -> SnapshotRecord | None:
        """Return a stored record, or None if it is damaged or was just deleted."""
        name = _build_object_name(snapshot, RECORD_SUFFIX)
        try:
            return _RECORD.validate_json(await read_bytes(self._objects, name))
        except Missing:
            return None
        except (Invalid, ValidationError) as error:
            _log.warning("skipping an unreadable snapshot record", path=self._objects.locate(name), error=str(error))
            return None


def is_snapshot_file(name: str) -> bool:
    """Return whether a file has the name of a snapshot's content or record."""
    snapshot, dot, suffix = name.partition(".")
    return dot + suffix in (*CONTENT_SUFFIXES, RECORD_SUFFIX) and bool(parse_cluster_name(snapshot))


def _build_object_name(snapshot: str, suffix: str) -> str:
    """Return the name of a snapshot's content or record. Raises `Invalid` for a name that could be a path."""
    if not parse_cluster_name(snapshot):
        raise Invalid(
            f"{snapshot!r} is not a valid snapshot name.",
            "Run `fairlead backup snapshot ls` to list the snapshots.",
            reason=Reason.RESOURCE_NAME_INVALID,
        )
    return f"{SNAPSHOTS_DIR}/{snapshot}{suffix}"


def _verify_content(record: SnapshotRecord, chunks: AsyncIterator[bytes]) -> Chunks:
    snapshot = record.snapshot
    return verify_chunks(chunks, snapshot.size_bytes, snapshot.sha256, partial(_build_damaged_error, record.name))


def _build_damaged_error(snapshot: str, cause: str) -> Invalid:
    return Invalid(
        f"The copy of snapshot {snapshot} is damaged: {cause}.",
        "Run `fairlead backup snapshot ls` and choose another snapshot.",
        reason=Reason.SNAPSHOT_DAMAGED,
    )
