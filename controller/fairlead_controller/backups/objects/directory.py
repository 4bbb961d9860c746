"""An object store in a directory on the controller's disk."""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, TypeVar

from fairlead_controller.backups.objects.store import Chunks, read_file
from fairlead_controller.fleet_state.disk_reserve import DiskReserve, get_default_reserve
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import remove_file, sync_directory
from fairlead_wire.util.cancellation import run_shielded

T = TypeVar("T")

MIB = 1024 * 1024
MIN_RESERVED_BYTES, MAX_RESERVED_BYTES = 256 * MIB, 2048 * MIB
_PARTIAL_SUFFIX = ".part"
_DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


def compute_reserved_bytes(total_bytes: int) -> int:
    """Return the space to keep free for the database and its backups: a tenth of the disk, within limits."""
    return min(max(total_bytes // 10, MIN_RESERVED_BYTES), MAX_RESERVED_BYTES)


class DirectoryStore:
    """Stores each object as a file under `root`. Implements `store.ObjectStore`.

    `compute_reserve(total_bytes)` returns the number of bytes to keep free for the database. `read_reserve()` returns
    the server's reserve. The larger one applies.
    """

    def __init__(
        self,
        root: Path,
        compute_reserve: Callable[[int], int] = compute_reserved_bytes,
        read_reserve: Callable[[], Awaitable[DiskReserve]] = get_default_reserve,
    ) -> None:
        self._root, self._compute_reserve = root, compute_reserve
        self._read_reserve = read_reserve

    def locate(self, name: str) -> str:
        return str(self._root / name)

    async def write(self, name: str, chunks: AsyncIterator[bytes], size: int) -> None:
        path = self._root / name
        partial_path = path.with_name(f".{path.name}.{secrets.token_hex(4)}{_PARTIAL_SUFFIX}")
        reserve = await self._read_reserve()
        await self._run(lambda: self._prepare(path.parent, size, reserve))
        with self._translate_errors():
            file = os.fdopen(os.open(partial_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")
        try:
            async for chunk in chunks:
                await self._run(partial(self._append, file, path.parent, chunk, reserve))
            await self._run(lambda: _commit(file, partial_path, path))
        finally:
            await self._run(lambda: _discard(file, partial_path))

    async def read(self, name: str) -> Chunks:
        with self._translate_errors():
            try:
                async with aclosing(read_file(self._root / name)) as chunks:
                    async for chunk in chunks:
                        yield chunk
            except FileNotFoundError:
                raise Missing(f"{self.locate(name)} does not exist.") from None

    async def delete(self, name: str) -> None:
        def remove() -> None:
            with suppress(FileNotFoundError):
                remove_file(self._root / name)

        await self._run(remove)

    async def list_names(self, directory: str) -> tuple[str, ...]:
        def list_files() -> tuple[str, ...]:
            try:
                paths = list((self._root / directory).iterdir())
            except FileNotFoundError:
                return ()
            return tuple(sorted(path.name for path in paths if path.suffix != _PARTIAL_SUFFIX and path.is_file()))

        return await self._run(list_files)

    async def delete_partial_files(self, directory: str) -> None:
        """Delete the unfinished writes of an earlier process from a directory. Call before the first write."""

        def remove() -> None:
            for path in (self._root / directory).glob(f".*.enc.{'[0-9a-f]' * 8}{_PARTIAL_SUFFIX}"):
                path.unlink(missing_ok=True)

        await self._run(remove)

    async def measure(self, directory: str) -> tuple[int, dict[str, int]]:
        """Return the free bytes above the reserve, which can be negative, and the sizes of a directory's files."""
        reserve = await self._read_reserve()

        def read_sizes() -> tuple[int, dict[str, int]]:
            path = self._root / directory
            sizes = {}
            for file in path.glob("*"):
                with suppress(FileNotFoundError):
                    sizes[file.name] = file.stat().st_size
            disk = shutil.disk_usage(path if path.is_dir() else self._root)
            return disk.free - self._combine_reserves(reserve, disk.total), sizes

        return await self._run(read_sizes)

    def _combine_reserves(self, reserve: DiskReserve, total_bytes: int) -> int:
        return max(self._compute_reserve(total_bytes), reserve.compute_bytes(total_bytes))

    def _prepare(self, directory: Path, size: int, reserve: DiskReserve) -> None:
        """Create a directory durably, and check that it has space for `size` more bytes."""
        for missing in reversed([path for path in (directory, *directory.parents) if not path.is_dir()]):
            missing.mkdir(mode=0o700, exist_ok=True)
            sync_directory(missing.parent)
        self._require_space(directory, size, reserve)

    def _append(self, file: BinaryIO, directory: Path, chunk: bytes, reserve: DiskReserve) -> None:
        # Other writers share the disk, so the check before the first chunk is not enough.
        self._require_space(directory, len(chunk), reserve)
        file.write(chunk)

    def _require_space(self, directory: Path, size: int, reserve: DiskReserve) -> None:
        """Raise `Refused` if writing `size` bytes would use the reserved space."""
        disk = shutil.disk_usage(directory)
        if disk.free - size < (reserved := self._combine_reserves(reserve, disk.total)):
            purpose = "to prevent pod evictions" if reserve.thresholds else "for the database"
            raise self._build_disk_full_error(f" (the last {reserved // MIB} MiB are reserved {purpose})")

    async def _run(self, work: Callable[[], T]) -> T:
        """Run a file operation in a thread. A canceled caller waits for it, so that no thread uses a closed file."""
        with self._translate_errors():
            return await run_shielded(asyncio.to_thread(work))

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno in _DISK_FULL_ERRNOS:
                raise self._build_disk_full_error("") from None
            raise Refused(
                f"Cannot read or write snapshots in {self._root} on the controller: {error.strerror}.",
                "Check `dmesg` for disk errors, and check that the controller's user can write to the directory.",
                reason=Reason.STORAGE_FAILED,
            ) from None

    def _build_disk_full_error(self, note: str) -> Refused:
        return Refused(
            f"The controller's disk does not have enough free space in {self._root}{note}.",
            "Free disk space, for example with `fairlead backup snapshot rm` or `fairlead images rm`.",
            reason=Reason.DISK_FULL,
        )


def _commit(file: BinaryIO, partial_path: Path, path: Path) -> None:
    """Flush a temporary file to disk and rename it to its final path."""
    file.flush()
    os.fsync(file.fileno())
    partial_path.replace(path)
    sync_directory(path.parent)


def _discard(file: BinaryIO, partial_path: Path) -> None:
    """Close a temporary file, and delete it unless it has been renamed."""
    with suppress(OSError):
        file.close()
    with suppress(OSError):
        partial_path.unlink()
