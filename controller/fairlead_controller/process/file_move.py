"""Moves the controller's own images and snapshot copies to another directory. All functions block.

Symbolic links and mounts can make the two directories overlap anywhere, so each file is checked before it is deleted.
"""

from __future__ import annotations

import filecmp
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import structlog

from fairlead_controller.backups.stored_snapshots import CONTENT_SUFFIXES, SNAPSHOTS_DIR, is_snapshot_file
from fairlead_controller.images.durable_files import create_directory_durably
from fairlead_controller.images.tags import find_foreign_repository, list_links
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_wire.errors import Refused
from fairlead_wire.images.layout import DATA, StorageLayout, is_digest
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import sync_directory, sync_file

_log = structlog.get_logger(__name__)


def move_own_files(source: Path, target: Path, header: bytes, check_lease: Callable[[], None]) -> None:
    """Move the images, and the snapshot copies that start with `header`. Raises `OSError` or `Refused`.

    Files that the target already has are kept. An interrupted move continues with the next call.
    """
    for name, files in (
        (IMAGES_DIR, _list_image_files(StorageLayout(source / IMAGES_DIR))),
        (SNAPSHOTS_DIR, _list_snapshot_files(source / SNAPSHOTS_DIR, header)),
    ):
        if not (source / name).is_dir() or is_same_directory(source / name, target / name):
            continue
        if paths := [path.relative_to(source) for path in files if path.is_file()]:
            _log.info("moving files to the shared directory", source=str(source / name), target=str(target / name))
        for path in paths:
            check_lease()
            _add_file(source / path, target / path)
        for path in paths:
            check_lease()
            if _has_separate_copy(source / path, target / path):
                (source / path).unlink()
                with suppress(OSError):  # the directory has other files, or is a link or a mount point
                    for directory in path.parents[:-1]:
                        (source / directory).rmdir()


def is_same_directory(first: Path, second: Path) -> bool:
    """Return whether a new file in one directory appears in the other. Two mounts of a share can differ in `stat`."""
    if not first.is_dir() or not second.is_dir():
        return False
    with tempfile.NamedTemporaryFile(prefix=".fairlead-", dir=first) as probe:
        return (second / Path(probe.name).name).exists()


def _list_image_files(layout: StorageLayout) -> Iterator[Path]:
    if foreign := find_foreign_repository(layout):
        raise Refused(
            f"Cannot move {layout.root} to the shared directory, because Fairlead did not write {foreign}.",
            "Give the other registry its own directory.",
            reason=Reason.STORAGE_NOT_OWNED,
        )
    yield from (path for path in layout.blobs_dir.glob(f"*/*/{DATA}") if is_digest(f"sha256:{path.parent.name}"))
    yield from list_links(layout)
    yield from (layout.deleted_tags_file, layout.sync_state_file)


def _list_snapshot_files(directory: Path, header: bytes) -> Iterator[Path]:
    for path in directory.iterdir():
        if is_snapshot_file(path.name) and path.is_file():
            with path.open("rb") as file:
                if file.read(len(header)) == header:
                    yield path


def _add_file(source: Path, target: Path) -> None:
    """Create `target` atomically with the content and modification time of `source`, unless it exists."""
    if target.exists():
        return
    create_directory_durably(target.parent)
    try:
        target.hardlink_to(source.resolve())
    except OSError:  # another file system
        partial_path = target.with_name(f".{target.name}.fairlead")
        try:
            shutil.copy2(source, partial_path)
            sync_file(partial_path)
            partial_path.rename(target)
        finally:
            partial_path.unlink(missing_ok=True)
    sync_directory(target.parent)


def _has_separate_copy(source: Path, target: Path) -> bool:
    """Return whether `target` replaces `source` and survives its deletion. Only tags and records may differ."""
    if not source.exists() or target.is_symlink() or is_same_directory(source.parent, target.parent):
        return False
    if source.samefile(target):
        return source.stat().st_nlink > 1  # otherwise, the file itself is mounted twice
    if (source.name == DATA or source.name.endswith(CONTENT_SUFFIXES)) and not filecmp.cmp(
        source, target, shallow=False
    ):
        _log.warning("keeping a file that differs from its copy", path=str(source), copy=str(target))
        return False
    return True
