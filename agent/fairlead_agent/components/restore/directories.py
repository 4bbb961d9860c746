"""Renames and deletes the data directories of a restore in /var/lib/etcd. All methods block and may raise `OSError`.

The data of the operation with the ID X passes through these directories:

- `data.partial-X`: etcdutl is writing it.
- `data.staged-X`: it is complete and on disk.
- `data.switching-X`: the switch has started and must be finished before etcd starts.
- `data`: etcd uses it. The data that it replaced is in `data.before-X`.

A former member's data is in `data.lost-X`. Only a user deletes it, because it may have writes that no other copy has.
"""

from __future__ import annotations

import os
import re
from itertools import count
from pathlib import Path

from fairlead_agent.effects import HostFailure, PermanentFailure
from fairlead_agent.host.removal import remove_own_tree
from fairlead_wire.util.atomic_files import read_or_empty, sync_directory, sync_file, write_private

PARTIAL, STAGED, SWITCHING, BEFORE, LOST = "partial", "staged", "switching", "before", "lost"
_MARKER = "member/fairlead-restore"
"""Names the operation and action that created a data directory. etcd warns about unknown files next to `member`."""
_MANUAL_BACKUP = re.compile(r"data\.before-(20\d{10}|(?![0-9a-f]{12}(\.\d+)?$).*)")
"""A user's copy of the data, which is named after a time or anything else that is not an operation ID."""


class DataDirectories:
    """The etcd data directory in `root`, and its staged and previous versions."""

    def __init__(self, root: Path) -> None:
        self.root, self._data = root, root / "data"

    def get_path(self, stage: str, operation_id: str) -> Path:
        """Return the path of an operation's directory, such as the staged one."""
        return self.root / f"data.{stage}-{operation_id}"

    def is_switched(self, operation_id: str) -> bool:
        """Return whether the operation's data has become the member's data, or the switch has started."""
        is_current = _read_marker(self._data)[:1] == [operation_id]
        return is_current or self.get_path(SWITCHING, operation_id).exists()

    def is_staged(self, operation_id: str, digest: str) -> bool:
        """Return whether the action with this digest has staged its data."""
        return _read_marker(self.get_path(STAGED, operation_id)) == [operation_id, digest]

    def require_renamable_data(self) -> None:
        """Raise `PermanentFailure` if a rename cannot replace the data directory."""
        if self._data.is_symlink() or os.path.ismount(self._data):
            raise PermanentFailure(
                "the etcd data directory cannot be replaced, because it is a mount point or a symbolic link. Mount "
                "the disk at the parent directory instead"
            )

    def commit_staged(self, operation_id: str, digest: str) -> None:
        """Flush an operation's partial directory to disk, and rename it to the staged one."""
        partial = self.get_path(PARTIAL, operation_id)
        write_private(partial / _MARKER, f"{operation_id} {digest}\n".encode())
        for path in (*partial.rglob("*"), partial):
            (sync_directory if path.is_dir() else sync_file)(path)
        self._rename(partial, self.get_path(STAGED, operation_id))

    def switch(self, operation_id: str) -> None:
        """Replace the member's data with an operation's staged data, and keep the previous data."""
        self.finish_switch()
        if self.is_switched(operation_id):
            return
        staged = self.get_path(STAGED, operation_id)
        if not staged.is_dir():
            raise PermanentFailure(f"the staged etcd data {staged.name} is missing. Start the restore again")
        self._rename(staged, self.get_path(SWITCHING, operation_id))
        self.finish_switch()

    def finish_switch(self) -> None:
        """Complete the renames of a switch that has started."""
        for switching in self.list_paths(SWITCHING):
            self.move_data_aside(BEFORE, switching.name.partition("-")[2])
            self._rename(switching, self._data)

    def move_data_aside(self, stage: str, operation_id: str) -> None:
        """Rename the member's data, if there is any, without replacing another directory."""
        if self._data.exists():
            names = (operation_id + (f".{number}" if number else "") for number in count())
            targets = (self.get_path(stage, name) for name in names)
            self._rename(self._data, next(target for target in targets if not target.exists()))

    def list_paths(self, *stages: str) -> list[Path]:
        """Return the directories of all operations in these stages."""
        paths = (path for stage in stages for path in self.root.glob(f"data.{stage}-*"))
        return sorted(path for path in paths if not _MANUAL_BACKUP.fullmatch(path.name))

    def delete(self, *stages: str) -> None:
        """Delete the directories of all operations in these stages."""
        for path in self.list_paths(*stages):
            # A half-deleted directory must never count as staged data or look like a usable backup.
            doomed = path if path.name.startswith(f"data.{PARTIAL}-") else self.get_path(PARTIAL, path.name)
            if doomed != path:
                _remove_directory(doomed)
                self._rename(path, doomed)
            _remove_directory(doomed)

    def _rename(self, source: Path, target: Path) -> None:
        """Rename a directory durably, so that renames survive a power loss in their order."""
        source.rename(target)
        sync_directory(self.root)


def _read_marker(directory: Path) -> list[str]:
    """Return the operation ID and action digest of restored data, or nothing for other data."""
    return read_or_empty(directory / _MARKER).decode(errors="replace").split()


def _remove_directory(path: Path) -> None:
    """Delete a directory tree if it exists. Raises `HostFailure` if a part of it remains."""
    if problem := remove_own_tree(path):
        raise HostFailure(problem)
