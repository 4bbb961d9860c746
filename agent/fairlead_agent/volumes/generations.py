"""Stores a generation beside each directory of a volume, and lists the directories with their generations.

The controller assigns the numbers, and `fairlead_controller.plan.operations.volume_locations` compares them. A
directory without a generation file has generation 0.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from fairlead.agent.v1.volumes_pb2 import VolumeCopy
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY, VOLUME_DIRECTORY, get_copy_path
from fairlead_wire.util.atomic_files import read_or_empty, write_private

GENERATION_SUFFIX = "generation"
INDEX_SUFFIX = "index"
ORPHAN_SECONDS = 86_400


def get_sidecar_path(directory: Path, suffix: str) -> Path:
    """Return the path of a file that describes a volume's directory or a copy. No pod can reach it."""
    if directory.parent.name == COPIES_DIRECTORY:
        return directory.with_name(f"{directory.name}.{suffix}")
    return Path(get_copy_path(str(directory), suffix))


def read_generation(directory: Path) -> int:
    """Return a directory's generation."""
    text = read_or_empty(get_sidecar_path(directory, GENERATION_SUFFIX)).strip()
    return int(text) if text.isdigit() else 0


def write_generation(directory: Path, generation: int) -> None:
    """Set the generation of a directory, which need not exist yet."""
    if read_generation(directory) != generation:
        write_private(get_sidecar_path(directory, GENERATION_SUFFIX), f"{generation}\n".encode())


def list_copies(root: Path) -> Iterator[VolumeCopy]:
    """Yield the volume directories of a storage add-on, and the copies that restores and moves have left."""
    for path in _list_directories(root):
        name, copy = path.name, ""
        if path.parent != root:
            name, _, copy = path.name.rpartition(".")
        if not copy or copy.startswith(("before-", "staged-")):
            with suppress(FileNotFoundError):
                yield VolumeCopy(
                    name=name, copy=copy, generation=read_generation(path), changed_at=path.stat().st_ctime
                )


def remove_orphaned_sidecars(root: Path) -> None:
    """Delete the files that describe deleted volumes. A recent file may belong to a rename in progress."""
    volumes = {path.name.partition("_")[0] for path in _list_directories(root)}
    for suffix in (GENERATION_SUFFIX, INDEX_SUFFIX):
        for path in (root / COPIES_DIRECTORY).glob(f"pvc-*.{suffix}"):
            with suppress(OSError):
                if path.name.partition("_")[0] not in volumes and path.stat().st_ctime < time.time() - ORPHAN_SECONDS:
                    path.unlink()


def _list_directories(root: Path) -> list[Path]:
    directories = []
    for parent in (root, root / COPIES_DIRECTORY):
        with suppress(FileNotFoundError):
            directories += [path for path in parent.iterdir() if VOLUME_DIRECTORY.fullmatch(path.name)]
    return [path for path in directories if path.is_symlink() or path.is_dir()]
