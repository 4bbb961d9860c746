"""Measures the free space of file systems and the sync latency of disks, without leaving files behind."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex

from fairlead_agent.host.paths import HostPaths, find_existing_directory
from fairlead_wire.protocol.cni import CNI_PLUGINS
from fairlead_wire.protocol.disk_margin import bound_disk_bytes
from fairlead_wire.protocol.inspection import CONTAINERD_DIRECTORY, Disk, SyncLatency
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME

MANAGED_CONTAINERD_PID_FILE = "/run/docker/containerd/containerd.pid"
"""Exists while Docker runs its own containerd, whose data is in Docker's root directory."""
SAMPLES = 50
SAMPLE_BLOCK = b"\0" * 2048
"""About the size that etcd appends for one small change."""


def measure_disk(paths: HostPaths, path: str) -> Disk:
    """Return the space and inode usage of the file system that contains, or would contain, a host path.

    Raises OSError.
    """
    stats = os.statvfs(find_existing_directory(paths, path))
    block_size = stats.f_frsize
    return Disk(path, stats.f_blocks * block_size, stats.f_bavail * block_size, stats.f_files, stats.f_favail)


def measure_used_fraction(paths: HostPaths, path: str) -> float:
    """Return the fraction of a file system that is not available for writing, from 0 to 1. Raises OSError.

    A large disk counts as one of the bounded size with the same free space.
    """
    usage = measure_disk(paths, path)
    return max(1 - usage.free_bytes / bound_disk_bytes(usage.total_bytes), 0.0) if usage.total_bytes else 0.0


def has_separate_image_disk(paths: HostPaths, docker_root: str, uses_containerd: bool = False) -> bool:
    """Return whether the containerd image store is on a different file system than Docker's root. Raises OSError."""
    if not uses_containerd and paths.resolve(MANAGED_CONTAINERD_PID_FILE).exists():
        return False
    images_device, docker_device = (
        find_existing_directory(paths, path).stat().st_dev for path in (CONTAINERD_DIRECTORY, docker_root)
    )
    return images_device != docker_device


def find_noexec_directories(paths: HostPaths) -> tuple[str, ...]:
    """Return the directories for containerd and CNI plugins in which programs cannot run. Raises OSError."""
    return tuple(
        path
        for path in (CONTAINERD_HOME, CNI_PLUGINS)
        if os.statvfs(find_existing_directory(paths, path)).f_flag & os.ST_NOEXEC
    )


def measure_sync_latency(directory: Path, seconds: float, samples: int = SAMPLES) -> SyncLatency:
    """Measure how long small synced writes take in `directory`, using an anonymous file.

    Stops after `samples` writes, or after the first write that ends later than `seconds`. Raises OSError.
    """
    durations: list[float] = []
    with _open_anonymous_file(directory) as fd:
        deadline = time.monotonic() + seconds
        while len(durations) < samples and time.monotonic() < deadline:
            start = time.perf_counter()
            os.write(fd, SAMPLE_BLOCK)
            os.fdatasync(fd)
            durations.append(time.perf_counter() - start)
    return summarize_latency(durations)


def summarize_latency(durations: Iterable[float]) -> SyncLatency:
    """Return the count, median and 99th percentile of durations that are given in seconds."""
    ordered = sorted(durations)
    if not ordered:
        return SyncLatency()
    return SyncLatency(len(ordered), _compute_percentile_us(ordered, 50), _compute_percentile_us(ordered, 99))


def _compute_percentile_us(ordered: Sequence[float], percent: int) -> int:
    """Return the nearest-rank percentile of sorted durations, converted from seconds to microseconds."""
    rank = -(-len(ordered) * percent // 100)
    return round(ordered[rank - 1] * 1e6)


@contextmanager
def _open_anonymous_file(directory: Path) -> Iterator[int]:
    """Open a file that disappears when it is closed, even if this process is killed."""
    try:
        fd = os.open(directory, os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600)
    except OSError:  # The file system does not support O_TMPFILE.
        name = directory / f".fairlead-{token_hex(8)}"
        fd = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with suppress(OSError):
            name.unlink()
    try:
        yield fd
    finally:
        os.close(fd)
