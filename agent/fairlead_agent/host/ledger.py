"""The undo log for host changes. The previous state is written to disk before each change.

STATE/ledger/CLUSTER/entries    One JSON object per line. Only the first entry for a path counts.
STATE/ledger/CLUSTER/saved/N    The original content of an overwritten file, with mode 0600.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.files import append_line
from fairlead_wire.util.atomic_files import replace_file, sync_directory

_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-.")


class EntryKind(StrEnum):
    """The type of host object that a ledger entry describes."""

    FILE = "file"
    DIRECTORY = "directory"
    MOUNT = "mount"
    SETTING = "setting"


@dataclass(frozen=True)
class LedgerEntry:
    """The original state of a file, directory, mount or sysctl that the agent changed.

    For a file, `saved` names the backup of its content and is empty if no file existed. `link` is the target if the
    path was a symlink. For a sysctl, `path` is its name and `saved` is its value. A cgroup file is recorded like a
    sysctl, under its path. The field names are stored on disk.
    """

    kind: EntryKind
    path: str
    saved: str = ""
    mode: int = 0
    uid: int = 0
    gid: int = 0
    link: str = ""

    @property
    def identity(self) -> tuple[EntryKind, str]:
        """The kind and path of the changed host object, which are unique within an undo log."""
        return (self.kind, self.path)


class Ledger:
    """The on-disk undo log of the host changes for one cluster. All methods are blocking but short."""

    def __init__(self, state: Path, cluster: str) -> None:
        if not cluster or not _NAME_CHARACTERS.issuperset(cluster) or cluster.startswith("."):
            raise HostFailure(f"invalid cluster name {cluster!r}")
        self._directory = state / "ledger" / cluster
        self._entries_file = self._directory / "entries"
        self._recorded = {entry.identity for entry in self.read_entries()}
        self._batch: list[LedgerEntry] | None = None

    def read_entries(self) -> tuple[LedgerEntry, ...]:
        """Return the first entry for each path, in the order of recording.

        A partially written line is skipped, because its change was never applied.
        """
        try:
            lines = self._entries_file.read_text().splitlines()
        except FileNotFoundError:
            return ()
        first_entries: dict[tuple[EntryKind, str], LedgerEntry] = {}
        for line in lines:
            entry = _parse_entry(line)
            if entry is not None:
                first_entries.setdefault(entry.identity, entry)
        return tuple(first_entries.values())

    @contextmanager
    def batch_entries(self) -> Iterator[None]:
        """Collect the entries recorded inside the block and write them with a single sync at its end."""
        self._batch = []
        try:
            yield
            self._append_entries(*self._batch)
        finally:
            self._batch = None

    def record_directory(self, path: str) -> None:
        """Record that a missing directory is about to be created."""
        self._record_entry(LedgerEntry(EntryKind.DIRECTORY, path))

    def record_mount(self, path: str) -> None:
        """Record that something is about to be mounted at `path`."""
        self._record_entry(LedgerEntry(EntryKind.MOUNT, path))

    def record_settings(self, values: Mapping[str, str]) -> None:
        """Record the original values of sysctls before a component changes them."""
        self._append_entries(*(LedgerEntry(EntryKind.SETTING, name, value) for name, value in values.items()))

    def record_file(self, path: str, local_path: Path) -> None:
        """Record the original state of a host file before it is first written.

        `local_path` is the location of the host's `path` in the agent's file system.
        """
        if (EntryKind.FILE, path) in self._recorded:
            return
        try:
            status = os.lstat(local_path)
        except (FileNotFoundError, NotADirectoryError):
            self._record_entry(LedgerEntry(EntryKind.FILE, path))
            return
        if stat.S_ISLNK(status.st_mode):
            self._record_entry(LedgerEntry(EntryKind.FILE, path, link=str(local_path.readlink())))
        elif stat.S_ISREG(status.st_mode):
            self._record_entry(self._back_up_file(path, local_path, status))
        else:
            raise HostFailure(f"{path} exists but is not a regular file (move or delete it and the agent will retry)")

    def read_backup(self, entry: LedgerEntry) -> bytes:
        """Return the original content of the file that `entry` describes."""
        return (self._directory / "saved" / entry.saved).read_bytes()

    def delete(self) -> None:
        """Delete the ledger after all of its changes have been undone."""
        if self._directory.exists():
            # Delete the entries first, because an entry cannot be undone again without its backup.
            self._entries_file.unlink(missing_ok=True)
            sync_directory(self._directory)
            shutil.rmtree(self._directory)
            sync_directory(self._directory.parent)
        self._recorded.clear()

    def _back_up_file(self, path: str, local_path: Path, status: os.stat_result) -> LedgerEntry:
        """Save a copy of a file and return the entry that refers to it."""
        name = hashlib.sha256(path.encode()).hexdigest()[:32]
        directory = self._directory / "saved"
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(directory / name, local_path.read_bytes(), 0o600)
        return LedgerEntry(EntryKind.FILE, path, name, stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)

    def _record_entry(self, entry: LedgerEntry) -> None:
        """Write a host change to the undo log, or add it to the current batch if there is one."""
        if self._batch is not None:
            self._batch.append(entry)
        else:
            self._append_entries(entry)

    def _append_entries(self, *entries: LedgerEntry) -> None:
        """Durably append to the undo log's file those host changes that it does not contain yet."""
        new_entries = {entry.identity: entry for entry in entries if entry.identity not in self._recorded}
        if not new_entries:
            return
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._terminate_partial_line()
        append_line(
            self._entries_file, "\n".join(json.dumps(asdict(entry), sort_keys=True) for entry in new_entries.values())
        )
        self._recorded |= new_entries.keys()

    def _terminate_partial_line(self) -> None:
        """End a line that a power loss cut short, so that it does not corrupt the next entry."""
        if self._entries_file.exists() and not self._entries_file.read_bytes().endswith(b"\n"):
            append_line(self._entries_file, "")


def _parse_entry(line: str) -> LedgerEntry | None:
    """Parse one JSON line of the undo log of host changes, or return None if it is malformed."""
    try:
        record = json.loads(line)
        return LedgerEntry(**{**record, "kind": EntryKind(record["kind"])})
    except (ValueError, TypeError, KeyError):
        return None


def list_ledgers(state: Path) -> tuple[str, ...]:
    """Return the names of all ledgers on this node, including those that do not belong to a cluster."""
    directory = state / "ledger"
    return tuple(sorted(entry.name for entry in directory.iterdir())) if directory.is_dir() else ()
