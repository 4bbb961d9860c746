"""Stores etcd snapshots and their records as encrypted objects."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial

import structlog
from pydantic import TypeAdapter, ValidationError

from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.objects.store import Chunks, read_bytes, verify_chunks, write_bytes
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.reasons import Reason

_log = structlog.get_logger(__name__)

SNAPSHOTS_DIR = "snapshots"
CONTENT_SUFFIX, RECORD_SUFFIX = ".db.enc", ".json.enc"
PARALLEL_READS = 8
_RECORD = TypeAdapter(SnapshotRecord)


class StoredSnapshots:
    """The snapshot copies in one object store. Implements `ports.SnapshotStorage`.

    The record is written last and deleted first, so a listed copy is complete.
    """

    def __init__(self, objects: EncryptedStore) -> None:
        self._objects = objects

    @property
    def key_id(self) -> str:
        return self._objects.key_id

    async def write(self, record: SnapshotRecord, chunks: AsyncIterator[bytes]) -> None:
        name = _build_object_name(record.name, CONTENT_SUFFIX)
        async with aclosing(_verify_content(record, chunks)) as verified:
            await self._objects.write(name, verified, record.snapshot.size_bytes)
        await self.write_record(record)

    async def write_record(self, record: SnapshotRecord) -> None:
        await write_bytes(self._objects, _build_object_name(record.name, RECORD_SUFFIX), _RECORD.dump_json(record))

    async def read(self, record: SnapshotRecord) -> Chunks:
        name = _build_object_name(record.name, CONTENT_SUFFIX)
        try:
            async with (
                aclosing(self._objects.read(name)) as chunks,
                aclosing(_verify_content(record, chunks)) as content,
            ):
                async for chunk in content:
                    yield chunk
        except Missing:
            raise Missing(
                f"The copy of snapshot {record.name} at {self._objects.locate(name)} does not exist.",
                "Run `fairlead snapshot ls` and choose another snapshot.",
                reason=Reason.SNAPSHOT_NOT_FOUND,
            ) from None

    async def delete(self, record: SnapshotRecord) -> None:
        for suffix in (RECORD_SUFFIX, CONTENT_SUFFIX):
            await self._objects.delete(_build_object_name(record.name, suffix))

    async def list_records(self) -> tuple[SnapshotRecord, ...]:
        files = set(await self._objects.list_names(SNAPSHOTS_DIR))
        candidates = sorted(file.removesuffix(RECORD_SUFFIX) for file in files if file.endswith(RECORD_SUFFIX))
        names = [name for name in candidates if name + CONTENT_SUFFIX in files and parse_cluster_name(name)]
        records: list[SnapshotRecord | None] = []
        for start in range(0, len(names), PARALLEL_READS):
            records += await asyncio.gather(*map(self._read_record, names[start : start + PARALLEL_READS]))
        return tuple(record for record in records if record is not None)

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
    return dot + suffix in (CONTENT_SUFFIX, RECORD_SUFFIX) and bool(parse_cluster_name(snapshot))


def _build_object_name(snapshot: str, suffix: str) -> str:
    """Return the name of a snapshot's content or record. Raises `Invalid` for a name that could be a path."""
    if not parse_cluster_name(snapshot):
        raise Invalid(
            f"{snapshot!r} is not a valid snapshot name.",
            "Run `fairlead snapshot ls` to list the snapshots.",
            reason=Reason.RESOURCE_NAME_INVALID,
        )
    return f"{SNAPSHOTS_DIR}/{snapshot}{suffix}"


def _verify_content(record: SnapshotRecord, chunks: AsyncIterator[bytes]) -> Chunks:
    snapshot = record.snapshot
    return verify_chunks(chunks, snapshot.size_bytes, snapshot.sha256, partial(_build_damaged_error, record.name))


def _build_damaged_error(snapshot: str, cause: str) -> Invalid:
    return Invalid(
        f"The copy of snapshot {snapshot} is damaged: {cause}.",
        "Run `fairlead snapshot ls` and choose another snapshot.",
        reason=Reason.SNAPSHOT_DAMAGED,
    )
