"""A temporary restic cache with a size limit. Without a cache, restic sends one request for each directory.

restic has no such limit, and a node writes the index that determines what restic caches. The cache can grow only by
the bytes that pass through the REST server, so the server's byte counter enforces the limit. The cached files are
encrypted. A lock on the directory distinguishes a running prune from the leftovers of a killed controller.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import structlog

from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_wire.errors import Refused
from fairlead_wire.util.cancellation import run_shielded

MAX_CACHE_BYTES = 512 * 1024**2
FULL_FRACTION = 7 / 8
"""A cache counts as full below its limit, so that it is not measured again after every chunk."""
_PREFIX = "fairlead-prune-cache-"
_log = structlog.get_logger(__name__)


class CacheFull(Refused):
    """The repository's metadata does not fit into the cache."""


@dataclass
class PruneCache:
    """The cache directory that the restic commands of one prune share."""

    directory: Path
    limit_bytes: int
    _possible_bytes: int = 0

    def count_bytes(self, count: int) -> None:
        """Account for bytes that restic transfers and may cache. Raises `CacheFull`."""
        self._possible_bytes += count
        if self._possible_bytes > self.limit_bytes:
            self._possible_bytes = self._measure() + count
            if self._possible_bytes > self.limit_bytes * FULL_FRACTION:
                raise CacheFull(f"restic's cache has reached its limit of {self.limit_bytes} bytes.")

    def evict(self, paths: Iterable[str]) -> None:
        """Remove the copies of files in the bucket, so that restic downloads them."""
        names = {path.rpartition("/")[2] for path in paths}
        for file in self._list_files():
            if file.name in names:
                file.unlink()

    def _measure(self) -> int:
        total = 0
        for file in self._list_files():
            with suppress(FileNotFoundError):  # restic renames and deletes files
                total += file.stat().st_size
        return total

    def _list_files(self) -> list[Path]:
        return [Path(parent, name) for parent, _, names in os.walk(self.directory) for name in names]


@asynccontextmanager
async def open_cache(reserve: DiskReserve) -> AsyncIterator[PruneCache | None]:
    """Provide an empty cache that uses at most half of the space above the reserve, or None without such space."""
    stack = ExitStack()
    try:
        await asyncio.to_thread(_remove_leftovers)
        yield _create_cache(stack, reserve)
    finally:
        await run_shielded(asyncio.to_thread(stack.close))


def _create_cache(stack: ExitStack, reserve: DiskReserve) -> PruneCache | None:
    try:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=_PREFIX, ignore_cleanup_errors=True)))
        stack.enter_context(_lock_directory(directory))
        usage = shutil.disk_usage(directory)
    except OSError as error:
        _log.warning("cannot create a cache for a prune", error=str(error))
        return None
    limit = min(MAX_CACHE_BYTES, (usage.free - reserve.compute_bytes(usage.total)) // 2)
    return PruneCache(directory, limit) if limit > 0 else None


def _remove_leftovers() -> None:
    with suppress(OSError):
        for directory in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
            with suppress(OSError), _lock_directory(directory):
                if directory.stat().st_uid == os.geteuid():
                    shutil.rmtree(directory)


@contextmanager
def _lock_directory(directory: Path) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)
