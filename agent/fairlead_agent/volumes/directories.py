"""Finds, renames and deletes the directory of a volume and its copies. Only a copy is ever deleted."""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from pathlib import Path

from fairlead.agent.v1 import volumes_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.removal import remove_own_tree
from fairlead_agent.volumes.generations import GENERATION_SUFFIX, get_sidecar_path, write_generation
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY, SHARED_MARKER, VOLUME_DIRECTORY, get_copy_path
from fairlead_wire.util.atomic_files import sync_directory

_COPY_NAME = re.compile("[a-z0-9-]{0,40}")


def locate_directory(paths: HostPaths, command: volumes_pb2.VolumeCommand, copy: str) -> Path:
    """Return the agent's path of a volume's directory or a copy. Raises `HostFailure` for any other path."""
    volume = paths.locate(command.path)
    if not VOLUME_DIRECTORY.fullmatch(volume.name) or not _COPY_NAME.fullmatch(copy):
        raise HostFailure(f"{command.path} is not the directory of a volume")
    if command.is_shared:
        check_mounted(paths, str(Path(command.path).parent))
    directory = Path(get_copy_path(str(volume), copy))
    if directory.is_symlink() or directory.parent.is_symlink():
        raise HostFailure(f"{get_copy_path(command.path, copy)} is a symbolic link")
    return directory


def check_mounted(paths: HostPaths, root: str) -> None:
    """Raise `HostFailure` unless the shared file system is mounted at a host path."""
    if not (paths.resolve(root) / SHARED_MARKER).exists():
        raise HostFailure(f"the shared file system is not mounted at {root}")


def prepare_copy(directory: Path, max_file_bytes: int = 0) -> None:
    """Create the target of a restore, or prepare the result of an earlier restore for an update."""
    if directory.parent.name != COPIES_DIRECTORY:
        raise HostFailure("refusing to restore into the directory of a volume")
    if directory.exists():
        _remove_unsafe_entries(directory, max_file_bytes)
        return
    directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory.mkdir()


def create_empty_copy(directory: Path) -> None:
    """Create a copy like a newly provisioned volume, to which a pod can write with any user ID."""
    prepare_copy(directory)
    directory.chmod(0o777)


def _remove_unsafe_entries(directory: Path, max_file_bytes: int) -> None:
    """Delete the entries of a copy that restic cannot update in place. The restore creates them again.

    restic zeroes the unchanged parts of a file with several hard links, and keeps a link that the backup does not have.
    It also blocks on a FIFO that has become a regular file.

    The search runs in the reverse of restic's order. A linked file thus keeps the name whose data restic reuses.
    """
    pending = [directory]
    while pending:
        path = pending.pop()
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode):
            pending += sorted(path.iterdir(), key=os.fsencode)
        elif not stat.S_ISREG(status.st_mode) or status.st_nlink > 1:
            path.unlink()
        elif _is_sparse(path, status):
            _protect_holes(path, max_file_bytes)


def _protect_holes(path: Path, max_file_bytes: int) -> None:
    """Make a sparse file longer than any file in the backup, or else delete it.

    restic allocates the full length of a file that it updates, unless it must shorten the file. A partly restored
    database is usually sparse, and deleting it would repeat its download.
    """
    if max_file_bytes:
        with suppress(OSError):  # the file system limits the length
            os.truncate(path, max_file_bytes + 1)
            return
    path.unlink()


def _is_sparse(path: Path, status: os.stat_result) -> bool:
    if status.st_blocks * 512 >= status.st_size:
        return False
    with path.open("rb") as file:  # a compressed file also has fewer blocks
        return os.lseek(file.fileno(), 0, os.SEEK_HOLE) < status.st_size


def rename_directory(source: Path, target: Path, generation: int = 0) -> bool:
    """Rename a directory if it exists, and return whether the target exists now.

    Without a new generation, this writes no data, so that a rollback works on a full disk.
    """
    needs_rename = source != target and source.exists()
    if needs_rename and target.exists():
        raise HostFailure(f"cannot rename {source.name} to {target.name}, because both exist")
    if not needs_rename and not target.exists():
        return False
    if generation:
        write_generation(target, generation)
    if needs_rename:
        target.parent.mkdir(mode=0o700, exist_ok=True)
        source.rename(target)
    previous = get_sidecar_path(source, GENERATION_SUFFIX)
    if source != target and previous.exists():
        if generation:
            previous.unlink()
        else:
            previous.replace(get_sidecar_path(target, GENERATION_SUFFIX))
    if needs_rename:
        sync_directory(source.parent)
        sync_directory(target.parent)
    return True


def discard_copy(directory: Path) -> None:
    """Delete a copy. It is renamed first, so that a partly deleted copy cannot return into use."""
    if directory.parent.name != COPIES_DIRECTORY:
        raise HostFailure("refusing to delete the directory of a volume")
    trash = directory.with_name(f"{directory.name}.deleted")
    if rename_directory(directory, trash) and (problem := remove_own_tree(trash)):
        raise HostFailure(problem)
    get_sidecar_path(trash, GENERATION_SUFFIX).unlink(missing_ok=True)
