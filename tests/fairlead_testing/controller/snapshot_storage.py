"""In-memory implementations of `ports.SnapshotStorage` and `ports.SnapshotStorages`."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Mapping

from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotRecord, SnapshotSpace
from fairlead_controller.wiring.ports import Instructions
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.reasons import Reason


class MemorySnapshotStorage:
    """Keeps snapshots unencrypted in `contents` and `records`, by name. While `error` is set, every call raises it."""

    key_id = "0123456789abcdef"

    def __init__(self) -> None:
        self.contents: dict[str, bytes] = {}
        self.records: dict[str, SnapshotRecord] = {}
        self.error: FairleadError | None = None

    def damage(self, name: str) -> None:
        """Truncate a stored copy."""
        self.contents[name] = self.contents[name][:-1]

    async def write(self, record: SnapshotRecord, chunks: AsyncIterator[bytes]) -> None:
        self._raise_if_failing()
        content = b"".join([chunk async for chunk in chunks])
        _require_intact(record, content)
        self.contents[record.name], self.records[record.name] = content, record

    async def write_record(self, record: SnapshotRecord) -> None:
        self._raise_if_failing()
        self.records[record.name] = record

    async def read(self, record: SnapshotRecord) -> AsyncIterator[bytes]:
        """Yield the content. Like the real storage, this reports damage only after yielding data."""
        self._raise_if_failing()
        if (content := self.contents.get(record.name)) is None:
            raise Missing(f"Snapshot {record.name} is not stored.", "Choose another.", reason=Reason.SNAPSHOT_NOT_FOUND)
        yield content
        _require_intact(record, content)

    async def delete(self, record: SnapshotRecord) -> None:
        await self.delete_files(record.name)

    async def delete_files(self, snapshot: str) -> None:
        self._raise_if_failing()
        self.records.pop(snapshot, None)
        self.contents.pop(snapshot, None)

    async def list_incomplete(self) -> tuple[str, ...]:
        return tuple(self.contents.keys() - self.records.keys())

    async def list_records(self) -> tuple[SnapshotRecord, ...]:
        self._raise_if_failing()
        return tuple(record for name, record in sorted(self.records.items()) if name in self.contents)

    def _raise_if_failing(self) -> None:
        if self.error is not None:
            raise self.error


class MemorySnapshotStorages:
    """The `controller` storage, and the `s3` storage while `with_s3` is set."""

    def __init__(self, with_s3: bool = False) -> None:
        self.controller, self.s3, self.with_s3 = MemorySnapshotStorage(), MemorySnapshotStorage(), with_s3
        self.replicas: dict[str, MemorySnapshotStorage] = {}

    async def get_all(self) -> Mapping[CopyLocation, MemorySnapshotStorage]:
        return {CopyLocation.CONTROLLER: self.controller} | ({CopyLocation.S3: self.s3} if self.with_s3 else {})

    async def open_replicas(self, node_id: str, instructions: Instructions) -> MemorySnapshotStorage:
        return self.replicas.setdefault(node_id, MemorySnapshotStorage())

    async def read_other_writer_time(self, lineage: str) -> float:
        return 0.0

    async def measure_controller(self) -> SnapshotSpace:
        return SnapshotSpace(1 << 40, {name: len(content) for name, content in self.controller.contents.items()})


def _require_intact(record: SnapshotRecord, content: bytes) -> None:
    if (len(content), hashlib.sha256(content).hexdigest()) != (record.snapshot.size_bytes, record.snapshot.sha256):
        raise Invalid(f"Snapshot {record.name} is damaged.", "Choose another.", reason=Reason.SNAPSHOT_DAMAGED)
