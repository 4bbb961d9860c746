"""Reads a volume's directory tree while its pods can change it.

The agent runs as root, and a pod can replace any entry with a symbolic link at any time. So no path inside a volume is
ever resolved: each entry is opened relative to its open directory, and without following a link.
"""

from __future__ import annotations

import errno
import hashlib
import math
import os
import stat
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

MAX_DEPTH = 256
LONG_PATH_LENGTH = 256
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_PORTABLE_ATTRIBUTES = ("user.", "system.posix_acl_", "security.capability")


@dataclass(frozen=True, slots=True)
class Entry:
    """A file or directory. `path` is relative, and `parent_fd` is valid until the walk continues."""

    path: str
    name: str
    parent_fd: int
    status: os.stat_result

    @contextmanager
    def pin(self) -> Iterator[str]:
        """Provide a path that keeps referring to this entry. Raises `FileNotFoundError` if it has been replaced."""
        fd = os.open(self.name, os.O_PATH | os.O_NOFOLLOW, dir_fd=self.parent_fd)
        try:
            current = os.fstat(fd)
            has_same_type = stat.S_IFMT(current.st_mode) == stat.S_IFMT(self.status.st_mode)
            if not has_same_type or not os.path.samestat(current, self.status):
                raise FileNotFoundError(errno.ENOENT, "replaced while it was read", self.path)
            yield f"/proc/self/fd/{fd}"
        finally:
            os.close(fd)

    def read_link(self) -> str:
        """Return the target of a symbolic link. Raises `FileNotFoundError` if it has been replaced."""
        try:
            return os.readlink(self.name, dir_fd=self.parent_fd)
        except OSError as error:
            if error.errno == errno.EINVAL:
                raise FileNotFoundError(errno.ENOENT, "replaced while it was read", self.path) from None
            raise

    def read_attributes(self) -> dict[str, bytes]:
        """Return the extended attributes, including ACLs. Raises `FileNotFoundError`."""
        if stat.S_ISLNK(self.status.st_mode):
            return {}
        with self.pin() as path:
            return read_attributes(path)


@dataclass
class _EntryLimit:
    """Bounds the memory of a walk and its caller. An entry with a long path counts several times."""

    maximum: float
    count: int = 1

    def add(self, path: str) -> None:
        self.count += 1 + len(path) // LONG_PATH_LENGTH
        if self.count > self.maximum:
            raise OSError(errno.E2BIG, "too many files")


def walk_tree(root: Path, max_entries: float = math.inf) -> Generator[Entry, None, None]:
    """Yield the root as ".", and then all entries in a fixed order, each directory before its contents.

    Entries that vanish are skipped. So are sockets, which restic does not store.
    """
    fd = os.open(root, _DIRECTORY_FLAGS)
    try:
        yield Entry(".", ".", fd, os.fstat(fd))
        yield from _walk_directory(".", ".", fd, _EntryLimit(max_entries))
    finally:
        os.close(fd)


def _walk_directory(path: str, name: str, parent_fd: int, limit: _EntryLimit) -> Iterator[Entry]:
    if path.count("/") > MAX_DEPTH:
        raise OSError(errno.ENAMETOOLONG, f"more than {MAX_DEPTH} levels of directories")
    try:
        fd = os.open(name, _DIRECTORY_FLAGS, dir_fd=parent_fd)
    except (FileNotFoundError, NotADirectoryError):
        return
    try:
        for child in _list_names(path, fd, limit):
            try:
                entry = Entry(f"{path}/{child}", child, fd, os.lstat(child, dir_fd=fd))
            except FileNotFoundError:
                continue
            if not stat.S_ISSOCK(entry.status.st_mode):
                yield entry
            if stat.S_ISDIR(entry.status.st_mode):
                yield from _walk_directory(entry.path, child, fd, limit)
    finally:
        os.close(fd)


def _list_names(path: str, fd: int, limit: _EntryLimit) -> list[str]:
    """Return each name once.

    The kernel can list a recreated entry twice. A second visit could turn a copied directory into a symbolic link,
    while the pass still uses the paths of its files for hard links.
    """
    names = set()
    with os.scandir(fd) as children:
        for child in children:
            limit.add(f"{path}/{child.name}")
            names.add(child.name)
    return sorted(names, key=os.fsencode)


def read_attributes(path: str | Path) -> dict[str, bytes]:
    """Return the extended attributes of a file, except those that belong to the host, such as its SELinux label."""
    attributes = {}
    try:
        for name in sorted(os.listxattr(path)):
            if name != "security.selinux" and not name.startswith("trusted."):
                attributes[name] = os.getxattr(path, name)
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.ENODATA):
            raise
    return attributes


def compute_tree_digest(root: Path) -> str:
    """Return a digest of everything except the files' data, which `restic restore --verify` compares.

    It is the same on every file system, so it has neither inode numbers nor fractions of seconds.
    """
    digest = hashlib.sha256()
    first_names: dict[tuple[int, int], str] = {}
    for entry in walk_tree(root):
        status = entry.status
        facts: list[object] = [entry.path, status.st_mode, status.st_uid, status.st_gid, status.st_rdev]
        facts += [item for item in entry.read_attributes().items() if item[0].startswith(_PORTABLE_ATTRIBUTES)]
        if stat.S_ISLNK(status.st_mode):
            facts.append(entry.read_link())
        elif stat.S_ISREG(status.st_mode):
            first_name = entry.path
            if status.st_nlink > 1:
                first_name = first_names.setdefault((status.st_dev, status.st_ino), entry.path)
            facts += [status.st_size, status.st_mtime_ns // 10**9, first_name]
        digest.update(ascii(facts).encode())
    return digest.hexdigest()
