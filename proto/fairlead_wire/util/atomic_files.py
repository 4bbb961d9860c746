"""Atomic file writes that survive a power loss: write a temporary file, fsync, rename, and fsync the directory."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class FileWrite:
    """The path, content and permissions of a file to write. `owner` is (uid, gid), or None for this process's."""

    path: Path
    content: bytes
    mode: int
    owner: tuple[int, int] | None = None


def replace_file(path: Path, content: bytes, mode: int, owner: tuple[int, int] | None = None) -> None:
    """Atomically create or replace a file. It never exists at `path` with permissions other than `mode`."""
    [error] = replace_files([FileWrite(path, content, mode, owner)])
    if error is not None:
        raise error


def replace_files(writes: Sequence[FileWrite]) -> list[OSError | None]:
    """Atomically replace each of several files in order, and return the error or None for each.

    All files are written before the first fsync, so most data is already on disk when it is synced.
    """
    staged_files = [_StagedFile(write) for write in writes]
    try:
        for step in (_StagedFile.write, _StagedFile.sync, _StagedFile.move_into_place):
            for staged in staged_files:
                staged.run_step(step)
    finally:
        for staged in staged_files:
            staged.clean_up()
    for directory in dict.fromkeys(staged.target.path.parent for staged in staged_files if staged.error is None):
        sync_directory(directory)
    return [staged.error for staged in staged_files]


class _StagedFile:
    """A temporary file that is written, synced and then renamed to its target path."""

    def __init__(self, target: FileWrite) -> None:
        self.target = target
        self.error: OSError | None = None
        self._temporary_path = target.path.with_name(f".{target.path.name}.{secrets.token_hex(4)}.fairlead")
        self._fd = -1
        self._is_created = False

    def run_step(self, step: Callable[[_StagedFile], None]) -> None:
        """Run one stage of the atomic file write unless an earlier one failed, and record its `OSError`."""
        if self.error is None:
            try:
                step(self)
            except OSError as error:
                self.error = error

    def write(self) -> None:
        """Create the temporary file with the target's content, owner and mode."""
        # O_EXCL also refuses a symlink.
        self._fd = os.open(self._temporary_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        self._is_created = True
        with os.fdopen(self._fd, "wb", closefd=False) as sink:
            sink.write(self.target.content)
        if self.target.owner is not None:
            os.fchown(self._fd, *self.target.owner)
        if hasattr(os, "fchmod"):  # on Windows, a file inherits the permissions of its directory
            os.fchmod(self._fd, self.target.mode)

    def sync(self) -> None:
        """Flush the temporary file to disk."""
        os.fsync(self._fd)

    def move_into_place(self) -> None:
        """Rename the temporary file to the target path. Windows cannot rename an open file."""
        self._close()
        self._temporary_path.replace(self.target.path)

    def clean_up(self) -> None:
        """Close the temporary file, and delete it if it was not renamed."""
        self._close()
        if self._is_created:
            self._temporary_path.unlink(missing_ok=True)

    def _close(self) -> None:
        """Close the temporary file if it is open."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            os.close(fd)


def write_private(path: Path, content: bytes) -> None:
    """Atomically write a file that only its owner can read, and create its directory if needed. Raises `OSError`."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_file(path, content, 0o600)


def read_or_empty(path: Path) -> bytes:
    """Return the content of a file, or empty bytes if it does not exist. Raises `OSError`."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def remove_file(path: Path) -> None:
    """Delete a file if it exists, and sync the deletion to disk. Raises `OSError`."""
    path.unlink(missing_ok=True)
    sync_directory(path.parent)


def sync_file(path: Path) -> None:
    """Flush the content of a file that another process wrote to disk."""
    _fsync_path(path, os.O_RDONLY)


def sync_directory(path: Path) -> None:
    """Flush the entries of a directory to disk, except on Windows, which cannot open a directory."""
    if hasattr(os, "O_DIRECTORY"):
        _fsync_path(path, os.O_RDONLY | os.O_DIRECTORY)


def _fsync_path(path: Path, flags: int) -> None:
    """Open a file or directory with `flags` and flush it to disk."""
    fd = os.open(path, flags)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
