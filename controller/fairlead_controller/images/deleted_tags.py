"""Records the tags that were deleted on purpose. Any other missing tag is lost, and is recovered from the backup."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from fairlead_wire.images.layout import MANIFESTS, StorageLayout
from fairlead_wire.util.atomic_files import read_or_empty, write_private

MAX_TAGS = 10_000
"""An entry is needed until the next backup, and while nodes have a tenant's deleted image in their cache."""


class DeletedTags:
    """The directories of the most recently deleted tags. Methods that change the list block."""

    def __init__(self, layout: StorageLayout) -> None:
        self._layout = layout
        self._names: dict[str, None] = {}

    def __contains__(self, tag_dir: Path) -> bool:
        return self._get_name(tag_dir) in self._names

    def list_references(self) -> list[str]:
        """Return "REPOSITORY:TAG" for each deleted tag, oldest first."""
        return [name.replace(f"/{MANIFESTS}/tags/", ":") for name in self._names]

    def load(self) -> None:
        """Read the stored list. Raises `OSError`."""
        self._names = dict.fromkeys(read_or_empty(self._layout.deleted_tags_file).decode(errors="replace").split())

    def add(self, tag_dir: Path) -> None:
        """Record a deletion."""
        self._save([*self._names, self._get_name(tag_dir)][-MAX_TAGS:])

    def discard(self, tag_dir: Path) -> None:
        """Record that a tag exists."""
        if (name := self._get_name(tag_dir)) in self._names:
            self._save(other for other in self._names if other != name)

    def _get_name(self, tag_dir: Path) -> str:
        return tag_dir.relative_to(self._layout.repositories_dir).as_posix()

    def _save(self, names: Iterable[str]) -> None:
        self._names = dict.fromkeys(names)
        with suppress(OSError):  # deleting an image must work on a full disk
            write_private(self._layout.deleted_tags_file, "\n".join(self._names).encode())
