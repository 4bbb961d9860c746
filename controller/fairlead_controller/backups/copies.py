"""Reads, checks, writes and deletes the copies of snapshots on nodes and in the storages."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from weakref import WeakValueDictionary

from fairlead.agent.v1 import session_pb2, snapshots_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy.listings import add_copy, remove_copy
from fairlead_controller.backups.records import SnapshotRecords, build_not_found_error, describe_place
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotRecord
from fairlead_controller.model.event import Event
from fairlead_controller.wiring.ports import SnapshotStorage
from fairlead_wire.errors import FairleadError, Overdue, Refused, Unreachable
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.snapshots import RELAY_TARGET
from fairlead_wire.reasons import Reason
from fairlead_wire.util.streams import closing_stream

OPEN_TIMEOUT_SECONDS = 15.0
STALL_TIMEOUT_SECONDS = 45.0
"""Shorter than the timeouts of agents and the CLI, so that another copy can continue their download."""
DELETE_TIMEOUT_SECONDS = 60.0
READ_ORDER = (CopyLocation.CONTROLLER, CopyLocation.NODE, CopyLocation.REPLICA, CopyLocation.S3)


@dataclass(frozen=True)
class CopyProblem:
    """The reason that a copy could not be read completely."""

    copy: SnapshotCopy
    error: FairleadError

    @property
    def is_damage(self) -> bool:
        """Whether the copy is damaged or missing, as opposed to temporarily unreachable."""
        return self.error.reason in (Reason.SNAPSHOT_DAMAGED, Reason.SNAPSHOT_NOT_FOUND)

    def __str__(self) -> str:
        if self.is_damage:
            return self.error.message
        return f"The copy {describe_place(self.copy)} cannot be read. {self.error.message}"


class SnapshotCopies:
    """Transfers snapshot data, and keeps each record's list of copies up to date."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords) -> None:
        self._deps, self._records = deps, records
        self._locks: WeakValueDictionary[tuple[str, SnapshotCopy], asyncio.Lock] = WeakValueDictionary()

    async def read(self, record: SnapshotRecord) -> AsyncGenerator[bytes]:
        """Yield a snapshot's content. If a copy fails, the next copy continues at the same offset.

        Damaged copies are discarded once another copy has proved intact. Raises `FairleadError`.
        """
        problems: list[CopyProblem] = []
        sent_digest, sent_bytes = hashlib.sha256(), 0
        for copy in sorted(record.copies, key=self._rank_source):
            offset = 0
            try:
                async with aclosing(self._read_copy(record, copy)) as chunks:
                    async for chunk in chunks:
                        unsent, offset = chunk[sent_bytes - offset :], offset + len(chunk)
                        if unsent:
                            sent_digest.update(unsent)
                            sent_bytes += len(unsent)
                            yield unsent
            except FairleadError as error:
                problems.append(CopyProblem(copy, error))
                continue
            await self.discard_damaged(record, problems)
            if sent_digest.hexdigest() == record.snapshot.sha256:
                return
            raise Unreachable(
                f"Snapshot {record.name} was read from a damaged copy, which has been discarded.",
                "Try again to read an intact copy.",
            )
        raise build_read_error(record, problems)

    async def check(self, record: SnapshotRecord, copies: Iterable[SnapshotCopy]) -> list[CopyProblem]:
        """Read the copies completely, and return the problems of those that do not have the recorded checksum."""

        async def check_copy(copy: SnapshotCopy) -> CopyProblem | None:
            try:
                async with aclosing(self._read_copy(record, copy)) as chunks:
                    async for _ in chunks:
                        pass
            except FairleadError as error:
                return CopyProblem(copy, error)
            return None

        return [problem for problem in await asyncio.gather(*map(check_copy, copies)) if problem]

    async def discard_damaged(self, record: SnapshotRecord, problems: Iterable[CopyProblem]) -> None:
        """Delete the damaged copies of a snapshot that has an intact copy, so that they are written again."""
        for problem in problems:
            if problem.is_damage:
                message = f"{problem} An intact copy exists, so the copy {describe_place(problem.copy)} was discarded."
                event = Event("snapshot-copy-damaged", message, record.cluster, problem.copy.node)
                with suppress(FairleadError):  # a new copy overwrites the file
                    await self._delete_file(record, problem.copy)
                await self._records.update(record.name, partial(remove_copy, copy=problem.copy), event)

    async def replicate(self, name: str, copy: SnapshotCopy) -> None:
        """Write a missing copy to a storage, from any other copy."""
        async with self._get_lock(name, copy):
            record = await self._records.get(name)
            if record is not None and copy not in record.copies:
                async with aclosing(self.read(record)) as chunks:
                    key_id = await self.write(record, copy, chunks)
                if (
                    await self._records.update(name, partial(add_copy, copy=copy, key_id=key_id)) is None
                    and copy.node_id
                ):
                    await self._delete_file(record, copy)  # a deletion does not wait for an unrecorded replica

    async def write(self, record: SnapshotRecord, copy: SnapshotCopy, chunks: AsyncIterator[bytes]) -> str:
        """Write content to a storage without changing the record, and return the ID of the encryption key."""
        storage = await self._get_storage(copy)
        await storage.write(add_copy(record, copy, storage.key_id), chunks)
        return storage.key_id

    async def update_stored_record(self, name: str, copy: SnapshotCopy) -> None:
        """Write the current record next to a copy in a storage, where a restored controller can find it."""
        async with self._get_lock(name, copy):
            record = await self._records.get(name)
            if record is not None and copy in record.copies:
                await (await self._get_storage(copy)).write_record(record)

    async def delete(self, record: SnapshotRecord, copy: SnapshotCopy) -> None:
        """Delete one copy, after any running write of that copy, and remove it from the record."""
        async with self._get_lock(record.name, copy):
            await self._delete_file(record, copy)
            await self._records.update(record.name, partial(remove_copy, copy=copy))

    def _rank_source(self, copy: SnapshotCopy) -> tuple[bool, bool, int]:
        """Put slow and disconnected nodes last, because reading from one can wait long for its agent."""
        is_disconnected = bool(copy.node_id) and copy.node_id not in self._deps.sessions.get_connected_ids()
        return is_disconnected, self._deps.sessions.is_slow(copy.node_id), READ_ORDER.index(copy.location)

    def _get_lock(self, name: str, copy: SnapshotCopy) -> asyncio.Lock:
        return self._locks.setdefault((name, copy), asyncio.Lock())

    async def _get_storage(self, copy: SnapshotCopy) -> SnapshotStorage:
        storage = (await self._deps.get_storages()).get(copy.location)
        if copy.location is CopyLocation.REPLICA:
            storage = await self._deps.open_replicas(copy.node_id)
        if storage is None:
            raise Refused(
                f"No storage for snapshots is configured {describe_place(copy)}.",
                "Run `fairlead backup show` to check the storage settings.",
                reason=Reason.STORAGE_FAILED,
            )
        return storage

    async def _delete_file(self, record: SnapshotRecord, copy: SnapshotCopy) -> None:
        if copy.location is CopyLocation.NODE:
            instruction = session_pb2.Instruction(delete_snapshot=snapshots_pb2.DeleteSnapshot(name=record.name))
            await self._deps.instructions.execute(copy.node_id, instruction, DELETE_TIMEOUT_SECONDS)
        else:
            await (await self._get_storage(copy)).delete(record)

    async def _read_copy(self, record: SnapshotRecord, copy: SnapshotCopy) -> AsyncGenerator[bytes]:
        """Yield the content of one copy, and raise `FairleadError` unless it has the recorded checksum."""
        is_on_node = copy.location is CopyLocation.NODE
        source = self._read_from_node(record, copy) if is_on_node else (await self._get_storage(copy)).read(record)
        async with closing_stream(source) as chunks:
            async for chunk in chunks:
                yield chunk

    async def _read_from_node(self, record: SnapshotRecord, copy: SnapshotCopy) -> AsyncGenerator[bytes]:
        pipe = await self._deps.relays.open(copy.node_id, f"{RELAY_TARGET}{record.name}", OPEN_TIMEOUT_SECONDS)
        digest, size_bytes = hashlib.sha256(), 0

        async def read_chunk() -> bytes:
            async with timeout_unless_slow(STALL_TIMEOUT_SECONDS, partial(self._deps.sessions.is_slow, copy.node_id)):
                return await pipe.read()

        try:
            await pipe.write_eof()
            while chunk := await read_chunk():
                digest.update(chunk)
                if (size_bytes := size_bytes + len(chunk)) > record.snapshot.size_bytes:
                    break
                yield chunk
        except TimeoutError:
            raise Overdue(
                f"Node {copy.node} sent no data for {STALL_TIMEOUT_SECONDS:.0f} s.",
                "Check the node's disk and its connection to the controller.",
                reason=Reason.NODE_OVERDUE,
            ) from None
        finally:
            await pipe.close()
        if digest.hexdigest() != record.snapshot.sha256:
            raise Refused(
                f"The copy of snapshot {record.name} on node {copy.node} is damaged: expected SHA-256 "
                f"{record.snapshot.sha256}, got {digest.hexdigest()}.",
                reason=Reason.SNAPSHOT_DAMAGED,
            )


def build_read_error(record: SnapshotRecord, problems: list[CopyProblem]) -> FairleadError:
    """Return the error for a snapshot of which no copy could be read. It reports damage only if that is certain."""
    details = " ".join(map(str, problems))
    if temporary := next((problem.error for problem in problems if not problem.is_damage), None):
        message = f"No copy of snapshot {record.name} can be read. {details}"
        return Unreachable(message, temporary.next_step, reason=temporary.reason)
    if all(problem.error.reason == Reason.SNAPSHOT_NOT_FOUND for problem in problems):
        return build_not_found_error(record.name, details)
    return Refused(
        f"Snapshot {record.name} has no intact copy. {details}",
        f"Run `fairlead backup snapshot ls {record.cluster}` to choose another snapshot.",
        reason=Reason.SNAPSHOT_DAMAGED,
    )
