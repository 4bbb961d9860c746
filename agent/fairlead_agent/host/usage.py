"""Measures the host's CPU, memory and disk usage. See `fairlead_wire.protocol.usage`."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.usage import Disk, Usage
from fairlead_wire.util.failing_task import FailingTask

SAMPLE_SECONDS = 0.5
"""The time that disks have to respond, and the shortest period over which CPU usage is measured."""
_BTRFS_ID = 1


class UsageMeter:
    """Samples the host's CPU, memory and disk usage.

    `disk_paths` returns the host path of each disk that is currently relevant, by purpose.
    """

    def __init__(
        self,
        paths: HostPaths,
        disk_paths: Callable[[], Mapping[str, str]],
        proc: Path = Path("/proc"),
        list_failing_tasks: Callable[[], tuple[FailingTask, ...]] = tuple,
        list_unplanned_boots: Callable[[], tuple[float, ...]] = tuple,
    ) -> None:
        self._list_unplanned_boots = list_unplanned_boots
        self._list_failing_tasks = list_failing_tasks
        self._paths = paths
        self._disk_paths = disk_paths
        self._proc = proc
        self._ticks: tuple[int, int] | None = None
        self._disk_futures: dict[str, Future[Disk | None]] = {}

    async def read(self, seconds: float = SAMPLE_SECONDS) -> Usage | None:
        """Measure usage, or return None if /proc does not provide it. Takes `seconds`, even if a disk hangs."""
        try:
            previous_ticks = self._ticks or self._read_cpu_ticks()
            disks = await self._measure_disks(seconds)
            self._ticks = self._read_cpu_ticks()
            memory = self._read_used_memory()
            agent_memory = self._read_agent_memory()
        except (OSError, ValueError, LookupError):
            return None
        busy = self._ticks[0] - previous_ticks[0]
        total = self._ticks[1] - previous_ticks[1]
        cpu_permille = min(max(round(1000 * busy / total), 0), 1000) if total > 0 else 0
        cpu_ms = round(time.process_time() * 1000)
        boots = self._list_unplanned_boots()
        return Usage(cpu_permille, memory, disks, agent_memory, cpu_ms, self._list_failing_tasks(), boots)

    async def _measure_disks(self, seconds: float) -> tuple[Disk, ...]:
        """Return the usage of the disks that respond within `seconds`.

        A hanging disk blocks one daemon thread, which neither occupies the shared pool nor delays process exit.
        """
        disk_paths = self._disk_paths()
        for purpose, path in disk_paths.items():
            if purpose not in self._disk_futures or self._disk_futures[purpose].done():
                self._disk_futures[purpose] = Future()
                threading.Thread(target=self._stat_disk, args=(purpose, path), name="disk-usage", daemon=True).start()
        await asyncio.sleep(seconds)
        futures = (self._disk_futures[purpose] for purpose in disk_paths)
        return tuple(disk for future in futures if future.done() and (disk := future.result()) is not None)

    def _stat_disk(self, purpose: str, path: str) -> None:
        """Measure one disk and store the result, or None after an error, in its future."""
        try:
            disk = _read_disk(purpose, self._paths.resolve(path))
        except (OSError, HostFailure):
            disk = None
        self._disk_futures[purpose].set_result(disk)

    def _read_cpu_ticks(self) -> tuple[int, int]:
        """Return the busy and total CPU ticks.

        I/O wait counts as idle. Guest time is already included in the first two columns (proc_stat(5)).
        """
        with (self._proc / "stat").open() as lines:
            ticks = [int(field) for field in lines.readline().split()[1:9]]
        return sum(ticks) - ticks[3] - ticks[4], sum(ticks)

    def _read_used_memory(self) -> int:
        """Return the host's memory in use, in bytes."""
        kib = dict(line.split()[:2] for line in (self._proc / "meminfo").read_text().splitlines())
        return (int(kib["MemTotal:"]) - int(kib["MemAvailable:"])) * 1024

    def _read_agent_memory(self) -> int:
        """Return the agent's resident memory in bytes."""
        return int((self._proc / "self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def _read_disk(purpose: str, path: Path) -> Disk:
    stats = os.statvfs(path)
    # Each Btrfs subvolume has its own device number, so only the size identifies the disk. Btrfs reports no inodes.
    filesystem_id = path.stat().st_dev if stats.f_files else _BTRFS_ID
    has_inode_limit = 0 <= stats.f_favail <= stats.f_files < 2**63  # CephFS reports -1 free inodes
    return Disk(
        purpose,
        stats.f_bavail * stats.f_frsize,
        stats.f_blocks * stats.f_frsize,
        filesystem_id,
        free_inodes=stats.f_favail if has_inode_limit else 0,
        total_inodes=stats.f_files if has_inode_limit else 0,
    )
