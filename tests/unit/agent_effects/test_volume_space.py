"""The agent's limits for disk space, on a modeled disk and with a fake restic."""

import asyncio
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import EvictionThreshold, RunRestic, VolumeCommand, VolumeResult
from fairlead_agent.effects import DiskFull
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.volumes import space_guard
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_agent.volumes.restic import locate_cache
from fairlead_agent.volumes.space import compute_usable_bytes

GIB = 1 << 30
RESERVE = 12 * GIB


@pytest.fixture
def disk(monkeypatch):
    status = SimpleNamespace(f_frsize=1, f_blocks=100 * GIB, f_bavail=20 * GIB, f_files=1000, f_favail=500)
    monkeypatch.setattr(os, "statvfs", lambda path: status)
    return status


class Node:
    """An agent whose restic writes a file to its copy and its cache, and then waits for `may_finish`."""

    def __init__(self, root):
        self.paths = HostPaths(str(root))
        self.docker = AsyncMock()
        self.started = asyncio.Queue()
        self.may_finish = asyncio.Event()
        self.running = 0
        self.commands = VolumeCommands(self.paths, self, Mock(), Mock(), Mock(find_check_refusal=str), AsyncMock())

    async def run(self, name, image, request, directory):
        for path in (self.paths.resolve(directory), locate_cache(self.paths, name)):
            path.mkdir(parents=True, exist_ok=True)
            (path / "file").write_bytes(os.urandom(65536))
        self.started.put_nowait(request)
        self.running += 1
        try:
            await self.may_finish.wait()
        finally:
            self.running -= 1
        return VolumeResult()

    def start(self, subcommand, size=0, claim="data"):
        command = VolumeCommand(
            path=f"/volumes/pvc-{'0' * 36}_shop_{claim}",
            copy="staged-1" if subcommand == "restore" else "before-1",
            eviction_thresholds=[EvictionThreshold(path="/", free_fraction=0.1)],
            run_restic=RunRestic(args=[subcommand], required_bytes=size),
        )
        return asyncio.create_task(self.commands.execute(command, Mock()))

    def has_copy(self):
        return any(self.paths.resolve("/volumes").rglob("file"))


@pytest.fixture
def node(tmp_path, disk, monkeypatch):
    monkeypatch.setattr(space_guard, "POLL_SECONDS", 0.001)
    return Node(tmp_path)


@pytest.mark.parametrize(
    ("threshold", "inodes", "expected"),
    [
        ({"path": "/", "free_fraction": 0.1}, 500, 8 * GIB),
        ({"path": "/", "free_bytes": 19 * GIB}, 500, -GIB),
        ({"path": "/"}, 55, -1),
        ({"path": "/dev", "free_fraction": 0.1}, 55, 18 * GIB),
        ({"path": "/no-such-directory", "free_fraction": 0.1}, -1, 18 * GIB),
    ],
)
def test_thresholds_count_only_on_their_file_system(disk, threshold, inodes, expected):
    disk.f_favail = inodes
    command = VolumeCommand(eviction_thresholds=[threshold])
    assert compute_usable_bytes(HostPaths(), command, Path("/no-such-directory/volume")) == expected


async def test_concurrent_restores_do_not_count_on_the_same_space(node):
    first = node.start("restore", 5 * GIB)
    await node.started.get()
    with pytest.raises(DiskFull):
        await node.start("restore", 5 * GIB, "other")
    node.may_finish.set()
    await first
    await node.start("restore", 5 * GIB, "other")


async def test_resumed_restore_needs_space_only_for_the_rest(node, disk):
    node.may_finish.set()
    await node.start("restore")
    disk.f_bavail = RESERVE + 40_000
    await node.start("restore", 100_000)
    with pytest.raises(DiskFull):
        await node.start("restore", 200_000)


@pytest.mark.parametrize("shortage", [{"f_bavail": RESERVE - 4096}, {"f_favail": 55}])
@pytest.mark.parametrize("finishes", [False, True])
async def test_filling_disk_stops_a_restore_and_deletes_its_copy(node, disk, shortage, finishes):
    job = node.start("restore")
    await node.started.get()
    vars(disk).update(shortage)
    if finishes:
        node.may_finish.set()
    with pytest.raises(DiskFull):
        await job
    assert not node.running
    assert not node.has_copy()


async def test_large_cache_stops_a_backup_whose_retry_needs_no_cache(node, disk, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(space_guard, "HARMLESS_CACHE_BYTES", 0)
        job = node.start("backup")
        assert "--no-cache" not in (await node.started.get()).args
        disk.f_bavail = 0
        with pytest.raises(DiskFull):
            await job
    assert node.has_copy()
    assert not any(locate_cache(node.paths, "").iterdir())
    node.may_finish.set()
    await node.start("backup")
    assert "--no-cache" in (await node.started.get()).args


async def test_canceled_restore_stops_restic_and_keeps_its_download(node):
    job = node.start("restore")
    await node.started.get()
    job.cancel()
    await asyncio.wait([job])
    assert not node.running
    assert node.has_copy()
