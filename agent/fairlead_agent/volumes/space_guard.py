"""Keeps restic from filling a disk.

A restore starts only if its data fits in addition to the unwritten data of the restores that started earlier. Pods
write to the same disk, and sizes are estimates, so the guard also polls the free space while restic runs. At the
reserve, it stops restic and deletes what the job has written. It does not wait for the controller to request that.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from fairlead.agent.v1.volumes_pb2 import RunRestic, VolumeCommand, VolumeResult
from fairlead_agent.effects import DiskFull
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.removal import remove_own_tree
from fairlead_agent.volumes.directories import discard_copy
from fairlead_agent.volumes.space import compute_usable_bytes, is_same_file_system, measure_tree
from fairlead_wire.display.formatting import format_size
from fairlead_wire.protocol.disk_margin import OUT_OF_INODES
from fairlead_wire.util.cancellation import run_shielded

POLL_SECONDS = 0.25
"""Much shorter than the 10 s between the kubelet's checks."""
MIN_CACHE_SPACE_BYTES = 1 << 30
"""With less usable space, restic runs without its cache. That is slower, but a full disk still gets a backup."""
HARMLESS_CACHE_BYTES = 16 << 20
"""Deleting a smaller cache would prevent no eviction."""


@dataclass
class RestoreReservations:
    """The final sizes of the copies that are being restored on this node."""

    _sizes: dict[Path, int] = field(default_factory=dict)

    @asynccontextmanager
    async def reserve(self, paths: HostPaths, command: VolumeCommand, copy: Path) -> AsyncIterator[None]:
        """Reserve the space for a restore into an existing directory. Raises `DiskFull`."""
        self._sizes[copy] = command.run_restic.required_bytes
        try:
            await asyncio.to_thread(_check_restores_fit, paths, command, copy, dict(self._sizes))
            yield
        finally:
            del self._sizes[copy]


def _check_restores_fit(paths: HostPaths, command: VolumeCommand, copy: Path, sizes: Mapping[Path, int]) -> None:
    sizes = {other: size for other, size in sizes.items() if is_same_file_system(copy, other)}
    if compute_usable_bytes(paths, command, copy) >= sum(sizes.values()):
        return  # measuring the copies is slow, and pods may be stopped
    unwritten_bytes = sum(max(0, size - measure_tree(other)) for other, size in sizes.items())
    usable_bytes = compute_usable_bytes(paths, command, copy)
    disk = f"the disk of {Path(command.path).parent}"
    if usable_bytes == OUT_OF_INODES:
        raise DiskFull(f"{disk} has too few free inodes. Delete files, or choose another node")
    if unwritten_bytes > usable_bytes:
        raise DiskFull(
            f"{disk} needs {format_size(unwritten_bytes - usable_bytes)} more free space for its restores and the "
            "reserve for pods. Free up space, or choose another node"
        )


@dataclass(frozen=True)
class SpaceGuard:
    """Watches one restic command. `disposable_copy` is a copy whose data also exists elsewhere."""

    paths: HostPaths
    command: VolumeCommand
    cache: Path
    disposable_copy: Path | None = None

    async def run(self, run_restic: Callable[[RunRestic], Awaitable[VolumeResult]]) -> VolumeResult:
        """Run restic. Raises `DiskFull` after stopping it and deleting its cache and the disposable copy."""
        request = RunRestic()
        request.CopyFrom(self.command.run_restic)
        if await asyncio.to_thread(self._measure, self.cache) < MIN_CACHE_SPACE_BYTES:
            request.args.insert(1, "--no-cache")
            await run_shielded(asyncio.to_thread(remove_own_tree, self.cache))
        try:
            result = await self._watch(asyncio.ensure_future(run_restic(request)))
            if request.args[0] == "restore":  # restic can allocate a large file between two polls
                await asyncio.to_thread(self._check_space)
        except DiskFull:
            await run_shielded(asyncio.to_thread(self._free_space))
            raise
        return result

    async def _watch(self, job: asyncio.Future[VolumeResult]) -> VolumeResult:
        try:
            while True:
                await asyncio.wait([job], timeout=POLL_SECONDS)
                if job.done():
                    return job.result()
                await asyncio.to_thread(self._check_space)
        finally:
            if job.cancel():
                await run_shielded(asyncio.wait([job]))

    def _free_space(self) -> None:
        remove_own_tree(self.cache)  # also a cache that the next command would have reused
        if self.disposable_copy:
            discard_copy(self.disposable_copy)

    def _check_space(self) -> None:
        if self.disposable_copy and self._measure(self.disposable_copy) < 0:
            raise self._build_failure(self.disposable_copy)
        if self._measure(self.cache) < 0 and measure_tree(self.cache) > HARMLESS_CACHE_BYTES:
            raise self._build_failure(self.cache)

    def _measure(self, directory: Path) -> int:
        return compute_usable_bytes(self.paths, self.command, directory)

    def _build_failure(self, directory: Path) -> DiskFull:
        resource = "inodes" if self._measure(directory) == OUT_OF_INODES else "space"
        host_path = str(directory.parent).removeprefix(self.paths.root)
        return DiskFull(
            f"stopped restic and deleted its temporary files, because the disk of {host_path} is almost out of "
            f"{resource}. Free up {resource}, and try again"
        )
