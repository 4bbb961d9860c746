"""Keeps each node's latest resource usage and one hour of history, in memory only."""

from __future__ import annotations

import struct
from collections.abc import Sequence

from fairlead.agent.v1 import session_pb2
from fairlead_wire.protocol.usage import DISK_PURPOSES, MAX_UNPLANNED_BOOTS, Disk, Usage
from fairlead_wire.util.failing_task import FailingTask
from fairlead_wire.util.terminal_text import escape_controls

HISTORY_MINUTES = 60
MAX_FAILING_TASKS = 32
MAX_NAME_CHARACTERS = 80
_SAMPLE = struct.Struct("<dHQ")
"""Unix time, CPU permille and memory bytes. One hour of one node takes about 1 KiB."""


class UsageCache:
    """Stores the latest resource usage of each node and one sample per minute of the last hour."""

    def __init__(self) -> None:
        self._newest: dict[str, Usage] = {}
        self._samples: dict[str, bytes] = {}

    def record(self, node_id: str, reported: session_pb2.Usage, now: float) -> None:
        """Store the CPU, memory and disk usage that a node's agent reported.

        The first report of each minute is kept for an hour.
        """
        usage = self._newest[node_id] = _sanitize_usage(reported, now)
        samples = self._samples.get(node_id, b"")
        while samples and _get_last_sample_time(samples) > now:  # the clock was set back
            samples = samples[: -_SAMPLE.size]
        if not samples or _get_last_sample_time(samples) // 60 < now // 60:
            samples += _SAMPLE.pack(now, usage.cpu_permille, usage.memory_bytes)
        self._samples[node_id] = samples[-HISTORY_MINUTES * _SAMPLE.size :]

    def get_latest(self, node_id: str) -> Usage | None:
        """Return the node's latest usage, or None if it is unknown."""
        return self._newest.get(node_id)

    def get_history(self, node_id: str, now: float) -> Sequence[tuple[float, int, int]]:
        """Return the node's (Unix time, cpu_permille, memory_bytes) samples of the last hour, oldest first."""
        samples = _SAMPLE.iter_unpack(self._samples.get(node_id, b""))
        return [(at, cpu, memory) for at, cpu, memory in samples if at > now - HISTORY_MINUTES * 60]

    def clear_latest(self, node_id: str) -> None:
        """Discard the latest usage of an unreachable node, but keep its history."""
        self._newest.pop(node_id, None)

    def forget(self, node_id: str) -> None:
        """Discard the latest usage and the history of a node."""
        self.clear_latest(node_id)
        self._samples.pop(node_id, None)


def _get_last_sample_time(samples: bytes) -> float:
    """Return the Unix time of the last sample in a node's packed resource usage history."""
    return float(_SAMPLE.unpack(samples[-_SAMPLE.size :])[0])


def _sanitize_usage(reported: session_pb2.Usage, now: float) -> Usage:
    """Clamp the reported usage to valid ranges and keep one disk per known purpose.

    The purposes become metric labels, so an agent must not choose them freely.
    """
    by_purpose = {disk.purpose: disk for disk in reported.disks if 0 <= disk.free_bytes <= disk.total_bytes != 0}
    disks = tuple(_sanitize_disk(by_purpose[purpose]) for purpose in DISK_PURPOSES if purpose in by_purpose)
    cpu_permille = min(max(reported.cpu_permille, 0), 1000)
    return Usage(
        cpu_permille,
        max(reported.memory_bytes, 0),
        disks,
        max(reported.agent_memory_bytes, 0),
        max(reported.agent_cpu_ms, 0),
        tuple(_sanitize_failing_task(task, now) for task in reported.failing_tasks[:MAX_FAILING_TASKS]),
        tuple(at if 0 < at < now else now for at in reported.unplanned_boots[-MAX_UNPLANNED_BOOTS:]),
    )


def _sanitize_disk(disk: session_pb2.DiskUsage) -> Disk:
    inodes = (disk.free_inodes, disk.total_inodes) if 0 <= disk.free_inodes <= disk.total_inodes else (0, 0)
    return Disk(disk.purpose, disk.free_bytes, disk.total_bytes, disk.filesystem_id, *inodes)


def _sanitize_failing_task(task: session_pb2.FailingTask, now: float) -> FailingTask:
    """Limit the texts of a reported task, and replace a time in the future, which comes from a wrong clock."""
    return FailingTask(
        escape_controls(task.name[:MAX_NAME_CHARACTERS]),
        max(task.failures, 0),
        task.since if 0 < task.since < now else now,
        escape_controls(task.error_type[:MAX_NAME_CHARACTERS]),
    )
