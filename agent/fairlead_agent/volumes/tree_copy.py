"""Copies a volume in several passes, so that the last one, during the freeze, has little to do.

**Settled files.** A pass skips a file whose inode, size and timestamps are as in the previous pass. That alone would
miss writes: one through `mmap` changes the timestamps only if its page was clean. So a pass first has the file system
synced, which cleans all pages, and then trusts only the files that were last changed before that sync. Only such a
settled file gets a signature. Every other file is compared again in the next pass.

**Placeholders.** A file that has the same signature as in the previous backup is not copied. A sparse file with the
same metadata takes its place, and restic takes the data from that backup. Each placeholder starts with random bytes,
so the controller notices if restic ever reads one. See `fairlead_controller.volumes.capture.local_copy`.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
from collections.abc import Callable, Container, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from fairlead_agent.volumes.file_data import clone_data, clone_in_parts, copy_changed_blocks
from fairlead_agent.volumes.tree_walk import Entry, read_attributes, walk_tree

SIGNATURE_BYTES = 16
MAX_ENTRIES = 500_000
"""Each entry needs about 400 bytes of the agent's memory."""
MAX_SMALL_FILE_BYTES = 4096
"""A placeholder for such a file would save nothing."""


class _Copied(NamedTuple):
    """What an entry of the copy was made from. `signature` is empty unless the original was settled."""

    inode: int
    file_type: int
    signature: bytes = b""


@dataclass
class TreeCopy:
    """A copy that only this object writes to. `check` runs regularly, and ends a pass by raising an exception."""

    source: Path
    target: Path
    check: Callable[[], None]
    uses_reflinks: bool = False
    placeholders: set[str] = field(default_factory=set)
    signatures: bytearray = field(default_factory=bytearray)
    """Those of the last pass's files for which the next backup may use placeholders."""
    disk_bytes: int = 0
    """The space that the volume used in the last pass."""
    _copied: dict[str, _Copied] = field(default_factory=dict)
    _marker: bytes = field(default_factory=lambda: os.urandom(32))

    def create_placeholders(self, backed_up: Container[bytes], settled_before_ns: int) -> int:
        """Start the copy with the files whose signatures are `backed_up`. Return the space that the others need."""
        saved_bytes = 0
        for entry, signature, _ in self._walk(settled_before_ns):
            if stat.S_ISDIR(entry.status.st_mode):
                self._prepare_entry(entry)
            elif signature in backed_up:
                with suppress(FileNotFoundError):
                    self._create_placeholder(entry, signature)
                    saved_bytes += entry.status.st_blocks * 512
        return self.disk_bytes - saved_bytes

    def update(self, settled_before_ns: int, is_frozen: bool) -> None:
        """Bring the copy up to date. It is exact only after a pass in which the volume `is_frozen`."""
        outdated = set(self._copied)
        directories = []
        for entry, signature, first_name in self._walk(settled_before_ns):
            try:
                self._update_entry(entry, signature, first_name, is_frozen)
            except FileNotFoundError:
                if is_frozen:
                    raise
                # A record without a file would outlive its directory, which a symbolic link can replace.
                if not stat.S_ISDIR(entry.status.st_mode):
                    self._remove(entry.path)
            outdated.discard(entry.path)
            if stat.S_ISDIR(entry.status.st_mode):
                directories.append((entry.path, entry.status.st_mtime_ns))
        for path in outdated:
            self._remove(path)
        # Creating and deleting entries has changed these times.
        for path, modified_ns in directories if is_frozen else ():
            os.utime(self.target / path, ns=(modified_ns, modified_ns))

    def check_complete(self) -> None:
        """Raise `OSError` if entries are missing. Another node can delete a shared volume's copy as its leftover."""
        if sum(entry.path in self._copied for entry in walk_tree(self.target)) < len(self._copied):
            raise OSError(errno.ENOENT, "another process has deleted files of the copy")

    def forget_entries(self) -> None:
        """Free the memory of a copy that is no longer used."""
        self._copied.clear()
        self.placeholders.clear()
        self.signatures.clear()

    def _walk(self, settled_before_ns: int) -> Iterator[tuple[Entry, bytes, str]]:
        """Yield each entry with its signature, and with the path under which the walk first met its inode."""
        first_names: dict[tuple[int, int], str] = {}
        self.signatures.clear()
        self.disk_bytes = 0
        with closing(walk_tree(self.source, MAX_ENTRIES)) as entries:
            for entry in entries:
                self.check()
                status = entry.status
                signature = _compute_signature(entry) if status.st_ctime_ns < settled_before_ns else b""
                first_name = entry.path
                if stat.S_ISREG(status.st_mode) and status.st_nlink > 1:
                    first_name = first_names.setdefault((status.st_dev, status.st_ino), entry.path)
                elif stat.S_ISREG(status.st_mode) and status.st_size > MAX_SMALL_FILE_BYTES:
                    self.signatures += signature
                if first_name == entry.path:
                    self.disk_bytes += status.st_blocks * 512
                yield entry, signature, first_name

    def _create_placeholder(self, entry: Entry, signature: bytes) -> None:
        attributes = entry.read_attributes()
        path = self._prepare_entry(entry)
        path.write_bytes(self._marker)
        os.truncate(path, entry.status.st_size)
        self._finish_entry(entry, attributes, signature)
        self.placeholders.add(entry.path)

    def _update_entry(self, entry: Entry, signature: bytes, first_name: str, is_frozen: bool) -> None:
        if first_name != entry.path:
            self._link(entry, first_name)
            return
        copied = self._copied.get(entry.path)
        if copied and signature and copied.signature == signature:
            return
        path = self._prepare_entry(entry)
        mode = entry.status.st_mode
        if stat.S_ISREG(mode):
            self._copy_data(entry, path, is_frozen)
        elif stat.S_ISLNK(mode):
            path.symlink_to(entry.read_link())
        elif not stat.S_ISDIR(mode):
            os.mknod(path, mode, entry.status.st_rdev)
        self._finish_entry(entry, entry.read_attributes(), signature)

    def _link(self, entry: Entry, first_name: str) -> None:
        """Add another name to a file."""
        path = self.target / entry.path
        original = self.target / first_name
        if not os.path.lexists(path) or not os.path.samestat(path.lstat(), original.lstat()):
            self._remove(entry.path)
            os.link(original, path, follow_symlinks=False)
        self._copied[entry.path] = _Copied(entry.status.st_ino, stat.S_IFREG)

    def _prepare_entry(self, entry: Entry) -> Path:
        """Delete what cannot be updated in place, and create a directory. No path thus leads through a link."""
        file_type = stat.S_IFMT(entry.status.st_mode)
        if copied := self._copied.get(entry.path):
            is_directory = copied.file_type == file_type == stat.S_IFDIR
            is_same_file = copied.file_type == file_type == stat.S_IFREG and copied.inode == entry.status.st_ino
            if entry.path in self.placeholders or not (is_directory or is_same_file):
                self._remove(entry.path)
        path = self.target / entry.path
        if file_type == stat.S_IFDIR:
            path.mkdir(exist_ok=True)
        self._copied[entry.path] = _Copied(entry.status.st_ino, file_type)
        return path

    def _copy_data(self, entry: Entry, path: Path, is_frozen: bool) -> None:
        size = entry.status.st_size
        with (
            entry.pin() as pinned,
            os.fdopen(os.open(pinned, os.O_RDONLY | os.O_NOATIME), "rb", buffering=0) as source,
            os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b", buffering=0) as target,
        ):
            if self.uses_reflinks:
                target.truncate(size)
                # A database file has many extents. XFS skips those that an earlier pass has shared, 20 times faster.
                if is_frozen:
                    is_cloned = clone_data(source.fileno(), target.fileno())
                else:
                    is_cloned = clone_in_parts(source.fileno(), target.fileno(), size, self.check)
                if is_cloned:
                    return
            copy_changed_blocks(source.fileno(), target.fileno(), size, self.check)

    def _finish_entry(self, entry: Entry, attributes: dict[str, bytes], signature: bytes) -> None:
        """Copy the metadata. The owner comes first, because its change clears the setuid bit and capabilities."""
        path = self.target / entry.path
        status = entry.status
        os.lchown(path, status.st_uid, status.st_gid)
        if not stat.S_ISLNK(status.st_mode):
            for name in read_attributes(path).keys() - attributes.keys():
                os.removexattr(path, name)
            for name, value in attributes.items():
                os.setxattr(path, name, value)
            path.chmod(stat.S_IMODE(status.st_mode))
        os.utime(path, ns=(status.st_mtime_ns, status.st_mtime_ns), follow_symlinks=False)
        self._copied[entry.path] = self._copied[entry.path]._replace(signature=signature)

    def _remove(self, name: str) -> None:
        """Delete and forget an entry with its contents."""
        copied = self._copied.pop(name, None)
        if copied is None:
            return
        self.placeholders.discard(name)
        path = self.target / name
        if copied.file_type != stat.S_IFDIR:
            path.unlink(missing_ok=True)
            return
        for child in list(path.iterdir()):
            self._remove(f"{name}/{child.name}")
        path.rmdir()


def compute_tree_signature(root: Path, settled_before_ns: int) -> str:
    """Return a digest that changes with every write to a volume, or "" unless all entries are settled."""
    digest = hashlib.sha256()
    with suppress(OSError), closing(walk_tree(root, MAX_ENTRIES)) as entries:
        for entry in entries:
            if entry.status.st_ctime_ns >= settled_before_ns:
                return ""
            digest.update(_compute_signature(entry))
        return digest.hexdigest()
    return ""


def _compute_signature(entry: Entry) -> bytes:
    status = entry.status
    facts = (entry.path, status.st_ino, status.st_nlink, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
    return hashlib.blake2b(ascii(facts).encode(), digest_size=SIGNATURE_BYTES).digest()
