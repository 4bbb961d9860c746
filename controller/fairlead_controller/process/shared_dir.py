"""Prepares the directory with the registry's images and the snapshot copies, which all controllers can share."""

from __future__ import annotations

import errno
import fcntl
import os
import secrets
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_controller.backups.objects.encrypted import MAGIC
from fairlead_controller.backups.stored_snapshots import SNAPSHOTS_DIR, is_snapshot_file
from fairlead_controller.images.durable_files import create_directory_durably
from fairlead_controller.process.file_move import is_same_directory, move_own_files
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.process.setup import FLEET_ID_BYTES
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import read_or_empty, sync_directory, write_private

PATH_FILE = "shared-dir.path"
"""In the data directory. It keeps a controller that is started without --shared-dir from losing its images."""
ID_FILE = "shared-dir.id"
"""In the shared directory. Controllers that read the same ID see the same directory."""
RELEASE_WARNING = "This controller then deletes the images that its database does not use, and expired snapshots."
FLEET_FILE = "fleet.id"
"""In the shared directory. It contains a `FleetRecord.owner_id`. If it is empty, the next leader is the owner."""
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
    with _translate_errors(path):
        directory_id = secrets.token_hex(_ID_BYTES)
        if is_separate := path != data_dir.absolute():
            _require_no_nesting(data_dir, path)
            _require_marker(data_dir, path)
            _require_no_foreign_files(data_dir, path)
        # A data directory gets no marker, because a copy of it on a standby would look like the same directory.
        if is_separate or (option and has_standbys):
            create_directory_durably(path)
            directory_id = _read_or_create_marker(path / ID_FILE, directory_id)
        if path != previous:
            stored = b"" if path == data_dir.absolute() else os.fsencode(path) + b"\n"
            write_private(data_dir / PATH_FILE, stored)
    return SharedDir(path, directory_id if has_standbys else "")


def claim_shared_dir(
    data_dir: Path, shared_dir: Path, owner_id: str, check_lease: Callable[[], None], header: bytes = MAGIC
) -> None:
    """Check that the shared directory is this owner's, and move the data directory's images and snapshots into it.

    `header` is the start of the fleet's encrypted files. Only the leader may call this, before it loads the images.
    Blocks, and raises `Refused`.
    """
    with _translate_errors(shared_dir):
        for path in (root / name for root in (data_dir, shared_dir) for name in _MOVED_DIRS):
            if path.is_symlink():
                _require_owner(Path(os.path.realpath(path)).parent, owner_id)
        if shared_dir == data_dir.absolute():
            if (shared_dir / ID_FILE).exists():  # standbys mount this data directory
                _read_or_create_marker(shared_dir / FLEET_FILE, owner_id)
            return
        _require_marker(data_dir, shared_dir)  # a standby opened the directory long ago
        _require_no_foreign_files(data_dir, shared_dir)
        _read_or_create_marker(shared_dir / FLEET_FILE, owner_id)
        _require_owner(shared_dir, owner_id)
        move_own_files(data_dir, shared_dir, header, check_lease)


@contextmanager
def lock_images(shared: SharedDir) -> Iterator[None]:
    """Keep a copy of this controller from using the same images through a link or a second mount. Raises `Refused`.

    With standbys, the lock is shared, because a frozen leader must not block a failover.
    """
    directory = shared.path / IMAGES_DIR
    with ExitStack() as stack:
        with suppress(OSError):  # Some network file systems cannot lock a directory.
            create_directory_durably(directory)
            descriptor = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            try:
                fcntl.flock(descriptor, (fcntl.LOCK_SH if shared.id else fcntl.LOCK_EX) | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused(
                    f"Another controller is using {directory}.",
                    "Stop that controller, or give this one its own directory.",
                    reason=Reason.STORAGE_NOT_OWNED,
                ) from None
        yield


def find_own_dir(data_dir: Path, owner_id: str) -> Path:
    """Return the remembered shared directory if it is this owner's, or else the data directory. Raises `Refused`."""
    shared_dir = find_shared_dir(data_dir)
    with _translate_errors(shared_dir):
        return shared_dir if _read_marker(shared_dir / FLEET_FILE) == owner_id else data_dir.absolute()


def transfer_shared_dir(data_dir: Path, previous_id: str, owner_id: str) -> None:
    """Pass the shared directory of a replaced database to its replacement. The next start reports a failure."""
    with suppress(OSError, Refused):
        if _read_marker(marker := find_shared_dir(data_dir) / FLEET_FILE) == previous_id:
            write_private(marker, f"{owner_id}\n".encode())


def format_disown_command(shared_dir: Path) -> str:
    """Return the shell command with which an admin lets the next leader own a directory."""
    return f"truncate -s 0 {shlex.quote(str(shared_dir / FLEET_FILE))}"


def _require_no_nesting(data_dir: Path, shared_dir: Path) -> None:
    for inner, outer in ((shared_dir, data_dir), (data_dir, shared_dir)):
        for name in _MOVED_DIRS:
            if Path(os.path.realpath(inner)).is_relative_to(os.path.realpath(outer / name)):
                raise Invalid(
                    f"Cannot use the shared directory, because {inner} is inside {outer / name}.",
                    "Choose another directory with --shared-dir.",
                )


def _require_marker(data_dir: Path, shared_dir: Path) -> None:
    is_remembered = shared_dir == find_shared_dir(data_dir)
    if is_remembered and not any((shared_dir / name).exists() for name in (FLEET_FILE, ID_FILE)):
        raise Refused(
            f"The shared directory {shared_dir} has lost its file {FLEET_FILE}, so it is probably not mounted.",
            f"Mount the directory. If its content is permanently lost, run `{format_disown_command(shared_dir)}`.",
            reason=Reason.STORAGE_FAILED,
        )


def _require_no_foreign_files(data_dir: Path, shared_dir: Path) -> None:
    """Raise `Refused` if a directory without an owner has files that the controller would later delete."""
    if (shared_dir / FLEET_FILE).exists():
        return
    for name, is_affected in ((IMAGES_DIR, lambda file: file != "lost+found"), (SNAPSHOTS_DIR, is_snapshot_file)):
        directory = shared_dir / name
        has_files = any(is_affected(path.name) for path in directory.glob("*"))
        if has_files and not is_same_directory(data_dir / name, directory):
            raise Refused(
                f"{directory} already has files, and no {FLEET_FILE} shows that this fleet wrote them.",
                "Choose an empty directory with --shared-dir. If only this fleet uses the files, run "
                f"`{format_disown_command(shared_dir)}`. {RELEASE_WARNING}",
                reason=Reason.STORAGE_NOT_OWNED,
            )


def _require_owner(shared_dir: Path, owner_id: str) -> None:
    if (owner := _read_marker(shared_dir / FLEET_FILE)) not in ("", owner_id):
        fleet_id = owner[: 2 * FLEET_ID_BYTES]
        user = (
            "this fleet before a restore, or to a restored copy"
            if owner_id.startswith(fleet_id)
            else f"fleet {fleet_id}"
        )
        raise Refused(
            f"The shared directory {shared_dir} belongs to {user}.",
            "Choose another directory with --shared-dir. If the controllers that used the directory are permanently "
            f"stopped, run `{format_disown_command(shared_dir)}`. {RELEASE_WARNING}",
            reason=Reason.STORAGE_NOT_OWNED,
        )


def _read_marker(marker: Path) -> str:
    return "".join(filter(str.isalnum, read_or_empty(marker).decode(errors="replace")))[: 4 * _ID_BYTES]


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
    elif not _read_marker(marker):
        write_private(marker, f"{new_id}\n".encode())
    return _read_marker(marker)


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
