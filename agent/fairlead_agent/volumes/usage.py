"""Measures the directories of the local volumes, whether or not a claim is still bound to them.

Each `MeasureVolumes` instruction names the storage directories, starts a pass unless one is running, and returns the
latest sizes. A pass runs in one daemon thread, so a hanging disk blocks neither the agent nor its exit. Only that
thread writes the results, and it replaces the whole mapping, so readers need no lock.

A pass skips the directories that are not due. The more files a directory has, the longer its size is reused.
A pass ends after one huge directory, so that the small ones and the deleted ones wait for one long walk at most.
Each pass first applies the size limits of the latest instruction.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Set
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.effects import HostFailure, Policy
from fairlead_agent.host.paths import HostPaths, normalize_path
from fairlead_agent.host.project_quotas import ProjectQuotas
from fairlead_agent.volumes.size_limits import SizeLimits
from fairlead_agent.volumes.tree_size import BATCH_ENTRIES, TreeSize, TreeSizer
from fairlead_wire.protocol.usage import SHARED, VOLUME_PURPOSES
from fairlead_wire.protocol.volumes import (
    COPIES_DIRECTORY,
    MAX_MEASURED_DIRECTORIES,
    SHARED_MARKER,
    is_measured_directory,
)

PEAK_ENTRIES_PER_SECOND = 5000
AVERAGE_ENTRIES_PER_SECOND = 500
"""The rate of all directories together, while the free space of their disk is steady."""
HUGE_ENTRIES = 250_000
"""A walk of this many entries takes about a minute."""
MIN_INTERVAL_SECONDS = 45.0
MAX_INTERVAL_SECONDS = 12 * 3600.0
DISK_CHANGE_PERCENT = 2
"""A change of the free space by this part of the disk makes its directories due at the peak rate."""
WAIT_SECONDS = 2.0
"""How long an instruction waits for the running pass."""
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Measurement:
    """The size of a directory, with the monotonic time and its disk's free space when it was measured."""

    size: TreeSize
    measured_at: float
    free_bytes: int

    def is_due(self, now: float, directory_count: int, free_bytes: int, total_bytes: int) -> bool:
        """Return whether to measure the directory again. All directories get an equal share of the rate."""
        has_disk_changed = abs(free_bytes - self.free_bytes) * 100 > total_bytes * DISK_CHANGE_PERCENT
        rate = PEAK_ENTRIES_PER_SECOND if has_disk_changed else AVERAGE_ENTRIES_PER_SECOND
        interval = self.size.entries * directory_count / rate
        return now - self.measured_at >= min(max(interval, MIN_INTERVAL_SECONDS), MAX_INTERVAL_SECONDS)


class VolumeMeter:
    """Keeps the sizes of the volumes' directories, and the paths of their disks."""

    def __init__(
        self,
        paths: HostPaths,
        policy: Policy,
        monotonic: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
        quotas: ProjectQuotas | None = None,
    ) -> None:
        self._paths = paths
        self._policy = policy
        self._monotonic = monotonic
        self._sizer = TreeSizer(partial(sleep, BATCH_ENTRIES / PEAK_ENTRIES_PER_SECOND))
        self._measurements: Mapping[tuple[str, str], Measurement] = {}
        self._size_limits = SizeLimits(paths, quotas or ProjectQuotas())
        self._limited: Set[tuple[str, str]] = frozenset()
        self._enforced_measurements: Mapping[tuple[str, str], Measurement] = {}
        self._pass: Future[None] | None = None
        self._has_completed_pass = False
        self.disk_paths: Mapping[str, str] = {}
        """A host path on each disk with volumes, by purpose. Empty until the first instruction."""

    async def measure(
        self, request: volumes_pb2.MeasureVolumes, seconds: float = WAIT_SECONDS
    ) -> volumes_pb2.MeasuredVolumes:
        """Return the latest sizes within `seconds`. Raises `HostFailure`."""
        if self._policy.find_check_refusal():
            raise HostFailure("the node policy allows no pods, and therefore no access to volumes")
        roots = [normalize_path(root) for root in request.roots[: len(VOLUME_PURPOSES)]]
        disk_paths = dict(zip(VOLUME_PURPOSES, roots, strict=False))
        if request.shared_root:
            # Without the mount, the marker is missing, so the disk below the mount point is not reported.
            disk_paths[SHARED] = f"{normalize_path(request.shared_root)}/{SHARED_MARKER}"
        self.disk_paths = disk_paths

        if self._pass is None or self._pass.done():
            self._pass = Future()
            self._pass.set_running_or_notify_cancel()  # only the thread ends a pass
            limits = {item.directory: item.limit_bytes for item in request.size_limits}
            arguments = (roots, limits, self._pass)
            threading.Thread(target=self._run_pass, args=arguments, name="volume-usage", daemon=True).start()
            await asyncio.wait([asyncio.wrap_future(self._pass)], timeout=seconds)
        return self._build_report()

    def _build_report(self) -> volumes_pb2.MeasuredVolumes:
        is_incomplete = not self._has_completed_pass  # read first, because the pass can end at any time
        measurements = self._measurements
        now = self._monotonic()
        return volumes_pb2.MeasuredVolumes(
            directories=[
                volumes_pb2.MeasuredDirectory(
                    root=root,
                    name=name,
                    used_bytes=item.size.used_bytes,
                    files=item.size.entries,
                    is_partial=item.size.is_partial,
                    age_seconds=now - item.measured_at,
                    is_limited=(root, name) in self._limited,
                )
                for (root, name), item in measurements.items()
            ],
            is_incomplete=is_incomplete,
        )

    def _run_pass(self, roots: list[str], limits: Mapping[str, int], finished: Future[None]) -> None:
        """Forget the deleted directories, and measure the due ones. Small ones go first, so that they do not wait."""
        try:
            self._enforce_limits(roots, limits)
            found = ((root, name) for root in roots for name in self._list_names(root))
            keys = list(islice(found, MAX_MEASURED_DIRECTORIES))
            known = {key: self._measurements[key] for key in keys if key in self._measurements}
            self._measurements = known
            waiting = deque(sorted(keys, key=lambda key: _rank(known.get(key))))
            while waiting:
                root, name = waiting.popleft()
                size = self._measure_if_due(root, name, len(keys))
                if size and size.entries >= HUGE_ENTRIES:
                    break
            if all(key in known for key in waiting):
                self._has_completed_pass = True
        except Exception:
            _log.exception("unexpected error while measuring the volumes")
        finally:
            finished.set_result(None)

    def _enforce_limits(self, roots: list[str], limits: Mapping[str, int]) -> None:
        """Apply the limits. Each measurement is passed on once, so that it causes at most one more walk."""
        previous = self._enforced_measurements
        self._enforced_measurements = self._measurements
        recent = {key: item for key, item in self._measurements.items() if item is not previous.get(key)}
        limited = set()
        for root in roots:
            sizes = {name: item.size.used_bytes for (parent, name), item in recent.items() if parent == root}
            limited |= {(root, name) for name in self._size_limits.enforce(root, limits, sizes)}
        self._limited = limited

    def _list_names(self, root: str) -> list[str]:
        try:
            with os.scandir(self._paths.resolve(root)) as entries:
                matching = (entry for entry in entries if is_measured_directory(entry.name))
                directories = (entry for entry in matching if entry.is_dir(follow_symlinks=False))
                names = (entry.name for entry in directories if entry.name != COPIES_DIRECTORY or _has_copies(entry))
                return list(islice(names, MAX_MEASURED_DIRECTORIES))
        except (OSError, HostFailure) as error:
            _log.debug("cannot list the volumes in %s: %s", root, error)  # the first volume creates the directory
            return []

    def _measure_if_due(self, root: str, name: str, directory_count: int) -> TreeSize | None:
        previous = self._measurements.get((root, name))
        try:
            directory = Path(self._paths.resolve(root), name)
            disk = shutil.disk_usage(directory.parent)
            if previous and not previous.is_due(self._monotonic(), directory_count, disk.free, disk.total):
                return None
            size = self._sizer.measure(directory)
        except (OSError, HostFailure) as error:
            _log.debug("cannot measure %s/%s: %s", root, name, error)
            return None
        if size is not None:
            self._measurements = {**self._measurements, (root, name): Measurement(size, self._monotonic(), disk.free)}
        return size


def _has_copies(directory: os.DirEntry[str]) -> bool:
    """Return whether the directory of the copies has a copy. Its generation and index files remain without one."""
    try:
        with os.scandir(directory) as entries:
            return any(entry.is_dir(follow_symlinks=False) for entry in entries)
    except OSError:
        return False


def _rank(previous: Measurement | None) -> tuple[int, float]:
    """Return a directory's place in a pass: small ones by size, then new ones, then huge ones in turn."""
    if previous is None:
        return 1, 0
    return (0, previous.size.entries) if previous.size.entries < HUGE_ENTRIES else (2, previous.measured_at)
