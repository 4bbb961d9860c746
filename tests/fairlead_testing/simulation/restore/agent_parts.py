"""The agent's real snapshot and etcd data code, with simulated tools, latency, crashes and a disk that can fill up."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fairlead.agent.v1 import listing_pb2
from fairlead_agent.components.etcd_disk import FULL_DISK_ERROR, build_full_disk_failure
from fairlead_agent.components.etcd_snapshots import SNAPSHOT_DIRECTORY, EtcdSnapshots
from fairlead_agent.components.listing import ObjectLister
from fairlead_agent.components.restore.directories import DataDirectories
from fairlead_agent.components.restore.etcd_data import HostEtcdData
from fairlead_agent.components.snapshot_download import SnapshotSource
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.port import NoSuchImage, Runtime
from fairlead_testing.agent.fake_etcdutl import FakeEtcdutl
from fairlead_testing.simulation.server import SimulatedServer

NODES_PATH = "/api/v1/nodes/"
RenameHook = Callable[[Path, Path], None]


@dataclass
class EtcdDisk:
    """The disk of /var/lib/etcd. While it is almost full, etcd runs but no copy of its database fits."""

    is_almost_full: bool = False


class ProcessPaths(HostPaths):
    """The host paths of one agent process. A killed process cannot reach the disk, not even to clean up."""

    def __init__(self, root: Path, server: SimulatedServer) -> None:
        super().__init__(str(root))
        self._process = server.process

    def resolve(self, path: str) -> Path:
        self._process.check()
        return Path(f"{self.root}{path}")


class SimulatedEtcdutl:
    """Runs `FakeEtcdutl` with a latency before and after its effect."""

    def __init__(self, root: Path, server: SimulatedServer, runtime: Runtime, disk: EtcdDisk) -> None:
        self._tool, self._server, self._runtime, self._disk = FakeEtcdutl(root), server, runtime, disk

    async def run(self, image: str, arguments: tuple[str, ...], timeout_seconds: float) -> tuple[int, str]:
        if not await self._runtime.has_image(image):
            raise NoSuchImage(f"No such image: {image}")
        if self._disk.is_almost_full and "restore" in arguments:
            return 1, f"Error: write: {FULL_DISK_ERROR}\n"
        result = await self._tool.run(image, arguments, timeout_seconds)
        await asyncio.sleep(self._server.delay())
        return result

    async def cancel(self) -> None:
        await self._runtime.engine()


class SimulatedSnapshots(EtcdSnapshots):
    """The real snapshot store, which streams from memory because virtual time supports no threads."""

    def __init__(
        self, runtime: Runtime, paths: HostPaths, server: SimulatedServer, source: SnapshotSource, disk: EtcdDisk
    ) -> None:
        super().__init__(runtime, paths, server.wall, source)
        self._disk = disk

    async def open(self, name: str) -> tuple[asyncio.StreamReader, Any]:
        if name not in {snapshot.name for snapshot in await self.list_all()}:
            raise HostFailure(f"snapshot {name!r} not found on this node")
        reader = asyncio.StreamReader()
        reader.feed_data(self._paths.resolve(f"{SNAPSHOT_DIRECTORY}/{name}.db").read_bytes())
        reader.feed_eof()
        return reader, _UnusedWriter()

    def _require_space_for_database(self) -> None:
        if self._disk.is_almost_full:
            raise build_full_disk_failure("not enough disk space to save the snapshot")


class _UnusedWriter:
    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        pass


class ObservedEtcdData(HostEtcdData):
    """The real actions on etcd data. `on_rename` runs after each rename of a directory, and may kill the agent."""

    on_rename: RenameHook

    @property
    def _directories(self) -> DataDirectories:
        return _ObservedDirectories(super()._directories.root, self.on_rename)


class _ObservedDirectories(DataDirectories):
    def __init__(self, root: Path, on_rename: RenameHook) -> None:
        super().__init__(root)
        self._on_rename = on_rename

    def _rename(self, source: Path, target: Path) -> None:
        super()._rename(source, target)
        self._on_rename(source, target)


class NodeLister(ObjectLister):
    """Lists the Node objects. `is_serving` returns whether the local API server responds."""

    def __init__(self, server: SimulatedServer, is_serving: Callable[[], bool]) -> None:
        self._server, self._is_serving = server, is_serving

    async def list_page(self, query: listing_pb2.ListObjects) -> listing_pb2.ObjectPage:
        await asyncio.sleep(self._server.delay())
        if not self._is_serving():
            raise HostFailure("the API server is not responding")
        items = [
            {**json.loads(manifest), "metadata": {"name": path.removeprefix(NODES_PATH)}}
            for path, manifest in self._server.objects.manifests.items()
            if path.startswith(NODES_PATH) and query.resource == "nodes"
        ]
        return listing_pb2.ObjectPage(items=json.dumps(items))
