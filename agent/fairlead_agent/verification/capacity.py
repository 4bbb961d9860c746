"""Decides whether a node has enough memory and disk space for a sandbox, and sets the memory limits."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.effects import HostFailure

MIB = 1024 * 1024
MIN_ETCD_MEMORY_BYTES = 128 * MIB
MIN_APISERVER_MEMORY_BYTES = 384 * MIB
RESERVED_MEMORY_BYTES = 256 * MIB
MAX_MEMORY_FACTOR = 8
"""The highest memory limit of a container, as a multiple of its minimum."""
WAL_BYTES = 128 * MIB
"""etcd preallocates two segments of its write-ahead log."""
RESERVED_DISK_BYTES = 256 * MIB


@dataclass(frozen=True)
class Capacity:
    """The available memory of a node, and the free space on the disk that has the sandbox's data."""

    memory_bytes: int
    disk_bytes: int


@dataclass(frozen=True)
class MemoryLimits:
    """The memory limits of a sandbox's containers."""

    etcd_bytes: int
    apiserver_bytes: int


def measure_capacity(directory: Path) -> Capacity:
    """Return the node's available memory and the free space in a directory. Raises OSError."""
    fields = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    return Capacity(int(fields["MemAvailable"].split()[0]) * 1024, shutil.disk_usage(directory).free)


def choose_memory_limits(capacity: Capacity, snapshot_bytes: int, with_apiserver: bool) -> MemoryLimits:
    """Share up to half of the available memory among the containers. Raises `HostFailure` if the node is too full."""
    # The second copy is headroom for the live member, which writes one to defragment its database.
    required_disk = 2 * snapshot_bytes + WAL_BYTES + RESERVED_DISK_BYTES
    if capacity.disk_bytes < required_disk:
        raise HostFailure(
            f"testing the snapshot requires {required_disk // MIB} MiB on etcd's disk, but only "
            f"{capacity.disk_bytes // MIB} MiB are free. Free up disk space on the node"
        )
    # Only the key index must fit in memory. The kernel can reclaim the pages of the database file.
    etcd = MIN_ETCD_MEMORY_BYTES + snapshot_bytes // 8
    apiserver = MIN_APISERVER_MEMORY_BYTES if with_apiserver else 0
    required_memory = etcd + apiserver + RESERVED_MEMORY_BYTES
    if capacity.memory_bytes < required_memory:
        raise HostFailure(
            f"testing the snapshot requires {required_memory // MIB} MiB of memory, but only "
            f"{capacity.memory_bytes // MIB} MiB are available. Add memory to the node, or move pods to other nodes"
        )
    factor = min(max(capacity.memory_bytes / 2 / (etcd + apiserver), 1), MAX_MEMORY_FACTOR)
    return MemoryLimits(int(etcd * factor), int(apiserver * factor))
