"""A bucket in memory, and a restic whose snapshot is the content of a volume's only file."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import AsyncMock

from fairlead.agent.v1.volumes_pb2 import RunRestic, VolumeResult
from fairlead_testing.simulation.controller import SimulatedController
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_wire.errors import FairleadError, Missing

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
        files, snapshots = grant.bucket.s3.files, f"{grant.repository}/snapshots"
        data, summary = Path(self.node.resolve(directory), DATA_FILE), {}
        try:
            if grant.command == "backup":
                await self.controller.process.start(grant.before_reading())
                content = await asyncio.to_thread(data.read_bytes)
                await self.controller.process.start(grant.after_reading())
                await self.controller.process.start(grant.before_snapshot(request.grant))
                grant.uploaded_bytes = len(content)
                files[f"{snapshots}/{request.grant}"] = content
                grant.snapshots.append(request.grant)
                summary = {"snapshot_id": request.grant, "total_bytes_processed": len(content)}
            elif grant.command == "restore":
                snapshot = next(argument for argument in request.args[1:] if not argument.startswith("-"))
                await asyncio.to_thread(data.write_bytes, files[f"{snapshots}/{snapshot}"])
        except FairleadError as error:
            grant.error = error
        return VolumeResult(output=json.dumps(summary))
