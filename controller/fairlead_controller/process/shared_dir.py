"""Prepares the directory with the registry's images and the snapshot copies, which all controllers can share."""

from __future__ import annotations

import errno
import os
import secrets
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import structlog

from fairlead_controller.backups.stored_snapshots import SNAPSHOTS_DIR
from fairlead_controller.images.durable_files import create_directory_durably
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import read_or_empty, sync_directory, sync_file, write_private

_log = structlog.get_logger(__name__)

PATH_FILE = "shared-dir.path"
"""In the data directory. It keeps a controller that is started without --shared-dir from losing its images."""
ID_FILE = "shared-dir.id"
"""In the shared directory. Controllers that read the same ID see the same directory."""
FLEET_FILE = "fleet.id"
"""In the shared directory. The garbage collection of another fleet would delete this fleet's images."""
_ID_BYTES = 8
_MOVED_DIRS = (IMAGES_DIR, SNAPSHOTS_DIR)


@dataclass(frozen=True)
class SharedDir:
    """The absolute path of the shared directory, and an ID that identifies the directory.

    The ID is empty on SQLite, where no other controller exists.
    """

    path: Path
    id: str = ""


def find_shared_dir(data_dir: Path) -> Path:
    """Return the absolute path of the shared directory that the controller last used. Raises `Refused`."""
    with _translate_errors(data_dir):
        stored = os.fsdecode(read_or_empty(data_dir / PATH_FILE)).removesuffix("\n")
    return Path(stored) if stored else data_dir.absolute()


def open_shared_dir(data_dir: Path, option: Path | None, has_standbys: bool) -> SharedDir:
    """Create the shared directory and its marker file if they are missing, and remember the option. Blocks.

    `option` is the value of --shared-dir. Raises `Invalid` or `Refused`.
    """
    previous = find_shared_dir(data_dir)
    path = option.absolute() if option else previous
    if any(path.resolve().is_relative_to(data_dir.resolve() / name) for name in _MOVED_DIRS):
        raise Invalid(
            f"The shared directory {path} is inside a directory whose files the controller moves into it.",
            "Choose another directory with --shared-dir.",
        )
    with _translate_errors(path):
        directory_id = secrets.token_hex(_ID_BYTES) if has_standbys else ""
        # A data directory gets no marker, because a copy of it on a standby would look like the same directory.
        if option or path != data_dir.absolute():
            create_directory_durably(path)
            directory_id = directory_id and _read_or_create_marker(path / ID_FILE, directory_id)
        if path != previous:
            stored = b"" if path == data_dir.absolute() else os.fsencode(path) + b"\n"
            write_private(data_dir / PATH_FILE, stored)
    return SharedDir(path, directory_id)


def take_over_shared_dir(data_dir: Path, shared_dir: Path, fleet_id: str, check_lease: Callable[[], None]) -> None:
    """Check that the shared directory is this fleet's, and move the data directory's images and snapshots into it.

    Only the leader may call this, before it loads the images. Blocks, and raises `Refused`.
    """
    if shared_dir != data_dir.absolute():
        _claim_for_fleet(shared_dir, fleet_id)
        _move_files(data_dir, shared_dir, check_lease)


def _claim_for_fleet(shared_dir: Path, fleet_id: str) -> None:
    """Reserve a shared directory for one fleet. Raises `Refused` if another fleet uses the directory."""
    with _translate_errors(shared_dir):
        owner = _read_or_create_marker(shared_dir / FLEET_FILE, fleet_id)
    if owner != fleet_id:
        raise Refused(
            f"The shared directory {shared_dir} belongs to fleet {owner}, but this controller runs fleet {fleet_id}.",
            f"Choose another directory with --shared-dir. If fleet {owner} no longer exists, delete "
            f"{shared_dir / FLEET_FILE}.",
        )


def _move_files(data_dir: Path, shared_dir: Path, check_lease: Callable[[], None]) -> None:
    """Move the images and snapshot copies in the data directory to the shared directory.

    Files that the shared directory already has are kept. An interrupted move continues with the next call.
    """
    with _translate_errors(shared_dir):
        for name in _MOVED_DIRS:
            source, target = data_dir / name, shared_dir / name
            if not source.is_dir() or (target.exists() and source.samefile(target)) or not any(source.iterdir()):
                continue
            _log.info("moving files to the shared directory", source=str(source), target=str(target))
            for path in sorted(source.rglob("*")):
                if path.is_file():
                    check_lease()
                    _add_file(path, target / path.relative_to(source))
            _delete_tree(source)


def _read_or_create_marker(marker: Path, new_id: str) -> str:
    """Return the ID in a marker file. If two controllers create the file at the same time, both get the same ID."""
    if not marker.exists():
        draft = marker.with_name(f".{marker.name}.{secrets.token_hex(4)}")
        write_private(draft, f"{new_id}\n".encode())
        try:
            with suppress(FileExistsError):
                marker.hardlink_to(draft)
        except OSError:  # the file system has no hard links
            draft.rename(marker)
        draft.unlink(missing_ok=True)
        sync_directory(marker.parent)
    return "".join(filter(str.isalnum, marker.read_text(errors="replace")))[: 2 * _ID_BYTES] or new_id


def _add_file(source: Path, target: Path) -> None:
    """Create `target` atomically with the content and modification time of `source`, unless it exists."""
    if target.exists():
        return
    create_directory_durably(target.parent)
    try:
        target.hardlink_to(source)
    except OSError:  # another file system
        partial_path = target.with_name(f".{target.name}.part")
        try:
            shutil.copy2(source, partial_path)
            sync_file(partial_path)
            partial_path.rename(target)
        finally:
            partial_path.unlink(missing_ok=True)
    sync_directory(target.parent)


def _delete_tree(directory: Path) -> None:
    """Delete a directory with its content. A mount point or a symbolic link is left empty."""
    for path in directory.iterdir():
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    with suppress(OSError):
        directory.rmdir()


@contextmanager
def _translate_errors(directory: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Refused(
            f"Cannot store images and snapshot copies in {directory}: {error.strerror}.",
            "Check that the directory is mounted and has free space, and that the controller's user can write to it.",
            reason=Reason.DISK_FULL if error.errno in (errno.ENOSPC, errno.EDQUOT) else Reason.STORAGE_FAILED,
        ) from None
