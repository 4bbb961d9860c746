"""Measures the disk space of a directory tree slowly, while its pods can change it.

As in `tree_walk`, each directory is opened relative to its parent and without following a link. Unlike that walk, this
one keeps no names, so its memory does not depend on the tree.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

MAX_ENTRIES = 2_000_000
MAX_DEPTH = 64
"""Each level keeps three file descriptors open."""
BATCH_ENTRIES = 500
_BLOCK_BYTES = 512
Visitor = Callable[[str, int], None]
"""Receives the name of an entry and its open directory. A directory is visited as "." before its entries."""


@dataclass
class TreeSize:
    """The space and the number of a tree's entries. If `is_partial` is set, both are lower bounds."""

    used_bytes: int = 0
    entries: int = 0
    is_partial: bool = False


class TreeSizer:
    """Measures trees in one thread, and calls `pause` after each batch of entries, also across small trees."""

    def __init__(self, pause: Callable[[], None], max_entries: int = MAX_ENTRIES) -> None:
        self._pause = pause
        self._max_entries = max_entries
        self._visited = 0

    def measure(self, directory: Path) -> TreeSize | None:
        """Return the size of a directory, or None if it is a mount point. Blocks, and raises `OSError`."""
        size = TreeSize()
        with open_directory(directory.parent, os.O_PATH) as parent_fd:
            is_measured = self._add_directory(size, directory.name, parent_fd, _read_mount_id(parent_fd), 0)
        return size if is_measured else None

    def visit(self, fd: int, visitor: Visitor) -> TreeSize:
        """Measure an open directory, and pass each entry to `visitor`. Blocks, and raises `OSError`."""
        size = TreeSize()
        self._add_directory(size, ".", fd, _read_mount_id(fd), 0, visitor)
        return size

    def _add_directory(
        self, size: TreeSize, name: str, parent_fd: int, mount_id: str, depth: int, visitor: Visitor | None = None
    ) -> bool:
        """Add a directory and its contents to `size`. Return False if it is on another mount."""
        # O_PATH does not wait for a mounted file system that hangs.
        with open_directory(name, os.O_PATH, parent_fd) as path_fd:
            if _read_mount_id(path_fd) != mount_id:
                return False
            with open_directory(".", os.O_RDONLY, path_fd) as fd, os.scandir(fd) as children:
                if visitor:
                    visitor(".", fd)
                size.used_bytes += os.fstat(fd).st_blocks * _BLOCK_BYTES
                for child in children:
                    if size.entries >= self._max_entries:
                        size.is_partial = True
                        break
                    self._add_entry(size, child, fd, mount_id, depth, visitor)
        return True

    def _add_entry(
        self,
        size: TreeSize,
        entry: os.DirEntry[str],
        parent_fd: int,
        mount_id: str,
        depth: int,
        visitor: Visitor | None = None,
    ) -> None:
        size.entries += 1
        self._visited += 1
        if self._visited % BATCH_ENTRIES == 0:
            self._pause()
        try:
            if not entry.is_dir(follow_symlinks=False):
                status = entry.stat(follow_symlinks=False)
                size.used_bytes += status.st_blocks * _BLOCK_BYTES // max(status.st_nlink, 1)
                if visitor:
                    visitor(entry.name, parent_fd)
            elif depth < MAX_DEPTH:
                self._add_directory(size, entry.name, parent_fd, mount_id, depth + 1, visitor)
            else:
                size.is_partial = True
        except (FileNotFoundError, NotADirectoryError):
            return  # a pod has deleted or replaced the entry
        except OSError:
            size.is_partial = True


@contextmanager
def open_directory(path: str | Path, flags: int, parent_fd: int | None = None) -> Iterator[int]:
    """Open a directory without following a link in the last component of its path."""
    fd = os.open(path, flags | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent_fd)
    try:
        yield fd
    finally:
        os.close(fd)


def _read_mount_id(fd: int) -> str:
    """Return the ID of an open file's mount. Unlike the device number, it also differs for a bind mount."""
    lines = Path(f"/proc/self/fdinfo/{fd}").read_text(encoding="ascii").splitlines()
    return next((line for line in lines if line.startswith("mnt_id:")), "") or str(os.fstat(fd).st_dev)
