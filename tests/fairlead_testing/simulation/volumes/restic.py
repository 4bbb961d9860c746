"""A bucket in memory, and a restic whose snapshot is the content of a volume's only file."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import AsyncMock

from fairlead.agent.v1.volumes_pb2 import RunRestic, VolumeResult
from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.backups.storages import NodeBucket
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_testing.simulation.controller import SimulatedController
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.reasons import Reason

DATA_FILE = "rows"


@dataclass
class MemoryBucket:
    """The part of `S3Store` that volume backups use."""

    files: dict[str, bytes] = field(default_factory=dict)

    async def write(self, name: str, chunks: AsyncIterator[bytes], size: int) -> None:
        self.files[name] = b"".join([chunk async for chunk in chunks])

    async def read(self, name: str) -> AsyncIterator[bytes]:
        if name not in self.files:
            raise Missing(f"{name} does not exist.")
        yield self.files[name]

    async def delete(self, name: str) -> None:
        self.files.pop(name, None)

    async def list_names(self, directory: str) -> list[str]:
        names = (name.removeprefix(f"{directory}/") for name in self.files if name.startswith(f"{directory}/"))
        return sorted({name.partition("/")[0] for name in names})

    list_directories = list_names

    def iter_objects(self, prefix: str) -> AsyncMock:
        return AsyncMock()  # yields nothing, because snapshots have no separate data files


@dataclass
class FakeRestic:
    """Replaces the agent's `ResticRunner`. Like restic, it fails when the controller has ended its grant."""

    node: EtcdNode
    controller: SimulatedController
    docker: AsyncMock = field(default_factory=AsyncMock)

    async def run(self, name: str, image: str, request: RunRestic, directory: str) -> VolumeResult:
        await asyncio.sleep(0.5)
        grant = self.controller.subsystems.deps.volumes.grants.get((self.node.server.identity.node_id, request.grant))
        if grant is None:
            return VolumeResult(code=1)
        data, summary = Path(self.node.resolve(directory), DATA_FILE), {}
        try:
            if grant.command == "backup":
                await self.controller.process.start(grant.before_reading())
                content = await asyncio.to_thread(data.read_bytes)
                await self.controller.process.start(grant.after_reading())
                snapshot = await self.controller.process.start(_upload(grant, request.grant, content))
                summary = {"snapshot_id": snapshot, "total_bytes_processed": len(content)}
            elif grant.command == "restore":
                snapshot = next(argument for argument in request.args[1:] if not argument.startswith("-"))
                content = await self.controller.process.start(_download(grant, snapshot))
                await asyncio.to_thread(data.write_bytes, content)
        except FairleadError as error:
            grant.error = error
        return VolumeResult(output=json.dumps(summary))


async def _upload(grant: Grant, name: str, content: bytes) -> str:
    """Store a snapshot, and return its ID. On a node, that is the file's checksum, which a verification compares."""
    grant.uploaded_bytes = len(content)
    if grant.uploaded_bytes > grant.max_upload_bytes:
        raise Refused("No space.", reason=Reason.DISK_FULL)
    if isinstance(grant.bucket, NodeBucket):
        content = f"{name}\n".encode() + content
        name = hashlib.sha256(content).hexdigest()
    await grant.before_snapshot(name)
    await write_bytes(grant.bucket.files, f"{grant.repository}/snapshots/{name}", content)
    grant.snapshots.append(name)
    return name


async def _download(grant: Grant, name: str) -> bytes:
    content = await read_bytes(grant.bucket.files, f"{grant.repository}/snapshots/{name}")
    return content.partition(b"\n")[2] if isinstance(grant.bucket, NodeBucket) else content
