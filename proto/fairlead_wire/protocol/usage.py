"""The resource usage that an agent reports for its host. Planning does not depend on it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_wire.util.failing_task import FailingTask

DOCKER, ETCD, CONTAINERD = "docker", "etcd", "containerd"
KUBELET = "kubelet"
SHARED = "shared"
VOLUME_PURPOSES = ("volumes", "volumes-2", "volumes-3", "volumes-4")
"""The disks of the local volumes. A cluster has several directories after a change of `localStorage.path`."""
DISK_PURPOSES = (DOCKER, ETCD, CONTAINERD, KUBELET, *VOLUME_PURPOSES, SHARED)
MAX_SPARE_IMAGE_DISK_USAGE = 0.80
"""The used fraction of Docker's disk from which an agent pulls no spare images.

The kubelet's image garbage collection frees space down to this fraction. Pulling above it would undo that work.
Like the kubelet's thresholds, the fraction counts at most `MAX_COUNTED_BYTES` of the disk.
"""
SPARE_IMAGE_RESERVE = "20% or 20 GiB"
"""The free space that results from that fraction, for messages. Either amount is enough."""
BOOT_HISTORY_SECONDS = 86_400
MAX_UNPLANNED_BOOTS = 100
MAX_READING_DIFFERENCE = 0.01
"""The fraction of a file system by which simultaneous readings of its free space can differ."""


@dataclass(frozen=True, slots=True)
class Disk:
    """The size and free space of the file system that stores the data of `purpose`, such as `DOCKER`.

    The free space excludes blocks that are reserved for root.
    """

    purpose: str
    free_bytes: int
    total_bytes: int
    filesystem_id: int = 0
    """Equal for the disks of one file system, which also have the same size. 0 from agents up to 0.4.0."""
    free_inodes: int = 0
    total_inodes: int = 0
    """0 if the number is unknown or not limited."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The CPU, memory and disk usage of a host and its agent, and the agent's failing background tasks."""

    cpu_permille: int
    """The utilization of all CPUs since the previous reading, from 0 to 1000."""
    memory_bytes: int
    """The memory in use on the host, excluding caches that the kernel can reclaim."""
    disks: tuple[Disk, ...]
    """Unresponsive file systems are omitted. The etcd disk is included only on nodes with an etcd member."""
    agent_memory_bytes: int
    """The resident memory of the agent."""
    agent_cpu_ms: int
    """The CPU time that the agent has used since it started."""
    failing_tasks: tuple[FailingTask, ...] = ()
    unplanned_boots: tuple[float, ...] = ()
    """The Unix times of the boots in the last `BOOT_HISTORY_SECONDS` that Fairlead did not request, oldest first."""


def group_disks(disks: Iterable[Disk]) -> list[list[Disk]]:
    """Group a node's disks by file system, in their order. Without an ID, the size and the free space identify it."""
    groups: list[list[Disk]] = []
    for disk in disks:
        if group := next((group for group in groups if _is_same_filesystem(group[0], disk)), None):
            group.append(disk)
        else:
            groups.append([disk])
    return groups


def _is_same_filesystem(first: Disk, second: Disk) -> bool:
    if (first.filesystem_id, first.total_bytes) != (second.filesystem_id, second.total_bytes):
        return False
    difference = abs(first.free_bytes - second.free_bytes)
    return first.filesystem_id != 0 or difference <= first.total_bytes * MAX_READING_DIFFERENCE
