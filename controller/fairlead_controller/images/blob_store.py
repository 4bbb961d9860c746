"""Stores image blobs on disk atomically.

A blob is streamed to a temporary file, verified against its size and digest, flushed and renamed. If the controller is
killed, at worst a file remains in `incoming`. That file is deleted at the next start.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import os
import shutil
import tempfile
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Set
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Protocol, TypeVar

from fairlead_controller.images.durable_files import create_directory_durably, translate_disk_errors
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.images.layout import ALGORITHM, DATA, StorageLayout, is_digest, parse_digest_hex
from fairlead_wire.util.atomic_files import sync_directory
from fairlead_wire.util.cancellation import run_shielded

T = TypeVar("T")

# Writes are disk-bound, so more threads would only cause more seeks.
THREAD_COUNT = 4
# The space to keep free. The database is on the same disk, and the controller cannot work if it is full.
RESERVED_BYTES = 128 * 1024 * 1024
RESEND_HINT = "Upload the blob again. If it is from a bundle, check the bundle with `fairlead images bundle verify`."


class Reserve(Protocol):
    """The space that a kubelet on the controller's server requires, as in `disk_reserve.DiskReserve`."""

    def compute_bytes(self, total_bytes: int) -> int: ...


class BlobStore:
    """Stores the registry's blobs on disk by digest. `now()` returns the Unix time that is set as a blob's mtime.

    `check_lease()` is called before each deletion, and raises if another controller may own the directory.
    Streamed blobs also leave the kubelet's reserve from `read_reserve()` free. Manifests and join scripts may use it.
    """

    def __init__(
        self,
        layout: StorageLayout,
        now: Callable[[], float],
        reserve: int = RESERVED_BYTES,
        check_lease: Callable[[], None] = lambda: None,
        read_reserve: Callable[[], Awaitable[Reserve]] | None = None,
    ) -> None:
        self._read_reserve = read_reserve
        self._layout = layout
        self._check_lease = check_lease
        self._now = now
        self._reserve = reserve
        self._threads = ThreadPoolExecutor(THREAD_COUNT, "images")
        # A blob must not be reported as present between the check of its age and its deletion.
        self._lock = threading.Lock()
        # Concurrent uploads must not count on the same free space.
        self._allocation_lock = asyncio.Lock()

    def close(self) -> None:
        """Wait for pending writes and stop the worker threads."""
        self._threads.shutdown()

    def clear_incoming(self) -> None:
        """Delete the partial uploads of an earlier controller process. Raises `FairleadError`."""
        with translate_disk_errors(self._layout.root):
            for path in self._layout.incoming_dir.glob(f"tmp{'[a-z0-9_]' * 8}"):  # the names from `mkstemp`
                self._check_lease()
                if path.is_file():
                    path.unlink()
            _remove_dir_if_empty(self._layout.incoming_dir)

    async def run_in_thread(self, work: Callable[..., T], *arguments: object) -> T:
        """Run `work(*arguments)` in a worker thread and return its result. Disk errors become a `FairleadError`."""

        def run_translating_errors() -> T:
            with translate_disk_errors(self._layout.root):
                return work(*arguments)

        return await run_shielded(asyncio.get_running_loop().run_in_executor(self._threads, run_translating_errors))

    async def add(self, digest: str, size: int, data: AsyncIterator[bytes]) -> None:
        """Store a streamed blob durably.

        Raises `Invalid` if the size or digest does not match, and `Refused` if the disk is full.
        """
        parse_digest_hex(digest)
        await self.add_one_of({digest}, size, data)

    async def add_one_of(self, digests: Set[str], size: int, data: AsyncIterator[bytes]) -> None:
        """Store a streamed blob as `add` does, if it has any of these digests."""
        if not 0 <= size < 2**63:
            raise Invalid(f"Invalid blob size: {size} bytes.", RESEND_HINT)
        incoming = self._create_incoming(size)
        try:
            async with self._allocation_lock:
                if self._read_reserve:
                    await self.run_in_thread(self._check_reserve, await self._read_reserve(), size)
                await self.run_in_thread(incoming.open)
            async for chunk in data:
                await self.run_in_thread(incoming.write, chunk)
            await self.run_in_thread(self._commit_blob, incoming, digests)
        finally:
            incoming.close()  # no thread uses the file now, and the pool is unavailable during shutdown

    def write(self, content: bytes, digest: str) -> None:
        """Store a small blob from memory. Blocks, and raises `OSError`."""
        incoming = self._create_incoming(len(content))
        try:
            incoming.open()
            incoming.write(content)
            self._commit_blob(incoming, {digest})
        finally:
            incoming.close()

    def find_missing(self, digests: Iterable[str]) -> tuple[str, ...]:
        """Return the digests of the blobs that are not stored.

        The other blobs are marked as recently used, so an upload can safely omit them. Blocks, and raises `Invalid` for
        a malformed digest.
        """
        unique_digests = list(dict.fromkeys(digests))
        for digest in unique_digests:
            parse_digest_hex(digest)
        with translate_disk_errors(self._layout.root):
            return tuple(digest for digest in unique_digests if not self._touch_if_present(digest))

    def get_size(self, digest: str) -> int | None:
        """Return the blob's size in bytes, or None if it is not stored. Raises `OSError`."""
        try:
            return self._layout.get_blob_path(digest).stat().st_size
        except (FileNotFoundError, NotADirectoryError):
            return None

    def read(self, digest: str) -> bytes:
        """Return the content of a small blob. Raises `OSError`."""
        return self._layout.get_blob_path(digest).read_bytes()

    def read_range(self, digest: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of a blob, starting at `offset`. Raises `OSError`."""
        with self._layout.get_blob_path(digest).open("rb") as stream:
            stream.seek(offset)
            return stream.read(size)

    def discard(self, digest: str) -> None:
        """Delete a corrupt blob, so that it is reported as missing. Raises `OSError`."""
        self._check_lease()
        self._layout.get_blob_path(digest).unlink(missing_ok=True)

    def collect_garbage(self, needed: Set[str], before: float, among: Iterable[str] | None = None) -> int:
        """Delete the blobs that are not needed and were last used before `before`, and return the bytes freed.

        `among` limits the deletion to those digests. Blocks, and raises `OSError`.
        """
        candidates = list(self._list_digests()) if among is None else among
        return sum(self._delete_if_older(digest, before) for digest in candidates if digest not in needed)

    def _check_reserve(self, reserve: Reserve, size: int) -> None:
        """Raise `Refused` if a blob would bring the disk close to the kubelet's eviction threshold."""
        create_directory_durably(self._layout.incoming_dir)
        usage = shutil.disk_usage(self._layout.incoming_dir)
        reserved_bytes = reserve.compute_bytes(usage.total)
        if reserved_bytes > self._reserve and usage.free - size < reserved_bytes:
            raise Refused(
                f"Cannot store the image: the disk that contains {self._layout.root} must keep "
                f"{format_size(reserved_bytes)} free, so that the kubelet evicts no pods.",
                "Free disk space, for example with `fairlead images prune` or `fairlead images rm`, or lower "
                "`spec.components.kubelet.config.evictionHard`.",
            )

    def _create_incoming(self, size: int) -> _IncomingBlob:
        """Return a new temporary blob of the given size."""
        return _IncomingBlob(self._layout.incoming_dir, size, self._reserve)

    def _commit_blob(self, incoming: _IncomingBlob, digests: Set[str]) -> None:
        """Verify a temporary blob and rename it to its final path."""
        target = self._layout.get_blob_path(incoming.verify_and_sync(digests))
        with self._lock:
            create_directory_durably(target.parent)
            incoming.path.rename(target)
            self._update_mtime(target)
        sync_directory(target.parent)

    def _touch_if_present(self, digest: str) -> bool:
        """Mark a blob as recently used, and return whether it exists."""
        with self._lock:
            try:
                self._update_mtime(self._layout.get_blob_path(digest))
            except (FileNotFoundError, NotADirectoryError):
                return False
        return True

    def _update_mtime(self, path: Path) -> None:
        now = self._now()
        os.utime(path, (now, now))

    def _delete_if_older(self, digest: str, before: float) -> int:
        """Delete a blob if it was last used before that time, and return the bytes freed."""
        path = self._layout.get_blob_path(digest)
        with self._lock, contextlib.suppress(FileNotFoundError):
            file_stat = path.stat()
            if file_stat.st_mtime < before:
                self._check_lease()
                path.unlink()
                _remove_dir_if_empty(path.parent)
                return file_stat.st_size
        return 0

    def _list_digests(self) -> Iterator[str]:
        for path in self._layout.blobs_dir.glob(f"*/*/{DATA}"):
            if is_digest(digest := f"{ALGORITHM}:{path.parent.name}"):
                yield digest


class _IncomingBlob:
    """A temporary file that receives a blob.

    Its space is allocated first, so a full disk is reported before the upload. Use it from one thread at a time. All
    methods block and raise `OSError`.
    """

    def __init__(self, directory: Path, size: int, reserve: int) -> None:
        self._directory = directory
        self._size = size
        self._reserve = reserve
        self._written = 0
        self._digest = hashlib.sha256()
        self._descriptor = -1
        self.path = directory

    def open(self) -> None:
        """Create the temporary file and allocate its space."""
        create_directory_durably(self._directory)
        if shutil.disk_usage(self._directory).free < self._size + self._reserve:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._descriptor, name = tempfile.mkstemp(dir=self._directory)
        self.path = Path(name)
        _preallocate(self._descriptor, self._size)

    def write(self, chunk: bytes) -> None:
        """Append a chunk of an uploaded image blob to its temporary file.

        Raises `Invalid` if the data exceeds the announced size.
        """
        if self._written + len(chunk) > self._size:
            raise Invalid(f"The blob is larger than its declared size of {self._size} bytes.", RESEND_HINT)
        self._digest.update(chunk)
        remaining = memoryview(chunk)
        while remaining:
            remaining = remaining[os.write(self._descriptor, remaining) :]
        self._written += len(chunk)

    def verify_and_sync(self, digests: Set[str]) -> str:
        """Flush the blob to disk, and return its digest. Raises `Invalid` if its size or digest does not match."""
        if self._written != self._size:
            raise Invalid(f"The blob is truncated: received {self._written} of {self._size} bytes.", RESEND_HINT)
        if (actual := f"{ALGORITHM}:{self._digest.hexdigest()}") not in digests:
            expected = " or ".join(sorted(digests))
            raise Invalid(f"The blob is corrupted: expected digest {expected}, got {actual}.", RESEND_HINT)
        os.fsync(self._descriptor)
        return actual

    def close(self) -> None:
        """Close the temporary file and delete it, unless it has been renamed."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
            self.path.unlink(missing_ok=True)


def _preallocate(descriptor: int, size: int) -> None:
    """Allocate disk space for a file, if the file system supports it."""
    if not size:
        return
    try:
        os.posix_fallocate(descriptor, 0, size)
    except OSError as error:
        # Without preallocation, the disk may still fill up during the upload.
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS):
            raise


def _remove_dir_if_empty(directory: Path) -> None:
    with contextlib.suppress(OSError):
        directory.rmdir()
