"""Records the tags that were deleted on purpose. Any other missing tag is lost, and is recovered from the backup.

A file next to the images has the deletions in that directory, so it survives the restore of an older database. The
database has a copy, which survives a takeover. An entry from that copy can be older than a push, so it has a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from fairlead_wire.images.layout import MANIFESTS, StorageLayout
from fairlead_wire.util.atomic_files import read_or_empty, write_private

MAX_TAGS = 10_000
"""An entry is needed until the next backup, and while nodes have a tenant's deleted image in their cache."""
_TAGS_DIR = f"/{MANIFESTS}/tags/"


class DeletedTags:
    """The directories of the most recently deleted tags. Methods that change the list block."""

    def __init__(self, layout: StorageLayout) -> None:
        self._layout = layout
        self._names: dict[str, None] = {}
        self._recorded: dict[str, float] = {}

    def __contains__(self, tag_dir: Path) -> bool:
        return self._get_name(tag_dir) in self._names

    def is_deleted_after(self, tag_dir: Path, written_at: float) -> bool:
        """Return whether the version of a tag from this Unix time was deleted, on this or an earlier controller."""
        return tag_dir in self or self._recorded.get(self._get_name(tag_dir), 0) > written_at

    def list_references(self) -> list[str]:
        """Return "REPOSITORY:TAG" for each deleted tag, oldest first."""
        names = [*(name for name in self._recorded if name not in self._names), *self._names]
        return [name.replace(_TAGS_DIR, ":") for name in names[-MAX_TAGS:]]

    def load(self, recorded: Mapping[str, float]) -> None:
        """Read the file, and add the database's deletion times by reference. Raises `OSError`."""
        self._recorded = {_TAGS_DIR.join(reference.rsplit(":", 1)): at for reference, at in recorded.items()}
        self._names = dict.fromkeys(read_or_empty(self._layout.deleted_tags_file).decode(errors="replace").split())

    def add(self, tag_dir: Path) -> None:
        """Record a deletion."""
        self._save([*self._names, self._get_name(tag_dir)][-MAX_TAGS:])

    def discard(self, tag_dir: Path) -> None:
        """Record that a tag exists."""
        name = self._get_name(tag_dir)
        if name in self._recorded:  # The event loop can be reading the current dict.
            self._recorded = {other: at for other, at in self._recorded.items() if other != name}
        if name in self._names:
            self._save(other for other in self._names if other != name)

    def _get_name(self, tag_dir: Path) -> str:
        return tag_dir.relative_to(self._layout.repositories_dir).as_posix()

    def _save(self, names: Iterable[str]) -> None:
        self._names = dict.fromkeys(names)
        with suppress(OSError):  # deleting an image must work on a full disk
            write_private(self._layout.deleted_tags_file, "\n".join(self._names).encode())
