"""Stores the encrypted backup copies that the controller sends. The agent cannot decrypt them.

A copy arrives in parts, which are appended to a hidden file. The last part carries the checksum, and renames that
file. A transfer can stop at any time, so each command first deletes the hidden files that have stopped growing.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import threading
import time
from pathlib import Path

from fairlead.agent.v1.copies_pb2 import CopyCommand, CopyResult, WriteCopy
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.disk_errors import format_disk_error
from fairlead_wire.protocol.copies import COPIES_DIR, PART_BYTES
from fairlead_wire.util.atomic_files import sync_directory, sync_file

ABANDONED_SECONDS = 300
_SEGMENT = r"[A-Za-z0-9][A-Za-z0-9._+-]{0,199}"
_NAME_PATTERN = re.compile(rf"{_SEGMENT}(/{_SEGMENT}){{1,2}}")


class CopyStore:
    """The copies in an agent's state directory."""

    def __init__(self, state: Path) -> None:
        self._root = state / COPIES_DIR
        self._lock = threading.Lock()

    def execute(self, command: CopyCommand) -> CopyResult:
        """Run one command. Blocks, and raises `HostFailure`."""
        if not _NAME_PATTERN.fullmatch(command.name):
            raise HostFailure(f"{command.name[:80]!r} is not a valid name for a backup copy")
        path = self._root / command.name
        try:
            with self._lock:
                self._delete_abandoned_parts()
                return self._run_action(path, command)
        except OSError as error:
            raise HostFailure(format_disk_error(error, path)) from None

    def _run_action(self, path: Path, command: CopyCommand) -> CopyResult:
        match command.WhichOneof("action"):
            case "write":
                self._root.mkdir(mode=0o700, exist_ok=True)
                return _write_part(path, command.write)
            case "read":
                return _read_part(path, command.read.offset)
            case "list":
                return CopyResult(names=sorted(file.name for file in path.glob("[!.]*")))
            case "delete":
                path.unlink(missing_ok=True)
                return CopyResult()
        raise HostFailure("the agent does not support this command. Upgrade it to the controller's version")

    def _delete_abandoned_parts(self) -> None:
        for partial in self._root.rglob(".*.part"):
            if abs(time.time() - partial.stat().st_mtime) > ABANDONED_SECONDS:
                partial.unlink()


def _write_part(path: Path, part: WriteCopy) -> CopyResult:
    partial = path.with_name(f".{path.name}.part")
    path.parent.mkdir(parents=True, exist_ok=True)
    if part.offset == 0:
        partial.unlink(missing_ok=True)
    disk = shutil.disk_usage(path.parent)
    if disk.free < part.required_bytes:
        partial.unlink(missing_ok=True)
        return CopyResult(is_full=True)
    try:
        with partial.open("ab") as file:
            if file.tell() != part.offset:
                raise HostFailure(f"a part of {path.name} is missing")
            file.write(part.data)
        if part.sha256:
            _complete_copy(partial, path, part.sha256)
    except (OSError, HostFailure):
        partial.unlink(missing_ok=True)
        raise
    return CopyResult(disk_bytes=disk.total)


def _complete_copy(partial: Path, path: Path, sha256: str) -> None:
    with partial.open("rb") as file:
        if hashlib.file_digest(file, "sha256").hexdigest() != sha256:
            raise HostFailure(f"the checksum of {path.name} does not match")
    sync_file(partial)
    partial.replace(path)
    sync_directory(path.parent)


def _read_part(path: Path, offset: int) -> CopyResult:
    try:
        with path.open("rb") as file:
            file.seek(offset)
            return CopyResult(data=file.read(PART_BYTES))
    except FileNotFoundError:
        return CopyResult(is_missing=True)
