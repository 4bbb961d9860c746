"""Stores image tags as links from tags to manifests and from repositories to blobs. All functions block.

A tag's own link is written last and deleted first, so a tag either refers to a complete image or does not exist. Other
unused links are harmless, and `remove_unused_links` deletes them.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_controller.images.deleted_tags import DeletedTags
from fairlead_controller.images.durable_files import read_link, write_link
from fairlead_controller.model.fleet_image import PlatformImages
from fairlead_wire.errors import Invalid
from fairlead_wire.images.layout import ALGORITHM, LAYERS, LINK, MANIFESTS, StorageLayout, is_digest
from fairlead_wire.images.names import ImageName, parse_image_name
from fairlead_wire.util.atomic_files import sync_directory


@dataclass(frozen=True)
class StoredTag:
    """A tag on disk. `digest` names its only image's manifest, or an index. `written_at` is in Unix time."""

    digest: str
    images: PlatformImages
    written_at: float

    @property
    def manifest_digests(self) -> Set[str]:
        """The digests of the images' manifests and of the index, if there is one."""
        return {self.digest, *(image.digest for image in self.images.values())}

    @property
    def blob_digests(self) -> Set[str]:
        """The digests of the images' configurations and layers."""
        return {digest for image in self.images.values() for digest in image.blobs}


class TagStore:
    """Reads and writes the tag and repository links in the registry's storage. Every method raises `OSError`.

    `check_lease()` is called before a tag is changed or a link is deleted, and raises if another controller may own the
    directory.
    """

    def __init__(self, layout: StorageLayout, check_lease: Callable[[], None] = lambda: None) -> None:
        self._layout = layout
        self._check_lease = check_lease
        self.deleted = DeletedTags(layout)
        self._digests: dict[ImageName, str] = {}

    def all(self) -> Iterator[tuple[ImageName, str, float]]:
        """Yield the name, manifest digest and Unix modification time of each tag."""
        for name, digest, at in self._read_tags():
            self._remember(name, digest)
            yield name, digest, at

    def find_foreign_path(self) -> Path | None:
        """Return a repository of another registry, or a tag that another process has written since `all`."""
        self._check_lease()
        changed = (name for name, digest, _ in self._read_tags() if self._digests.get(name) != digest)
        return find_foreign_repository(self._layout) or next(map(self._layout.get_tag_dir, changed), None)

    def _remember(self, name: ImageName, digest: str) -> None:
        self._digests[name] = digest
        self.deleted.discard(self._layout.get_tag_dir(name))

    def _read_tags(self) -> Iterator[tuple[ImageName, str, float]]:
        for repository in _find_repository_dirs(self._layout.repositories_dir):
            for link in sorted((repository / MANIFESTS / "tags").glob(f"*/current/{LINK}")):
                name = self._layout.parse_current_link(link)
                digest = read_link(link)
                if is_digest(digest) and _is_canonical_name(name):
                    yield name, digest, link.stat().st_mtime

    def read_put_time(self, name: ImageName, digest: str) -> float | None:
        """Return the Unix time at which a manifest was added to a tag, or None if its link is missing."""
        try:
            return self._layout.get_index_link(name, digest).stat().st_mtime
        except FileNotFoundError:
            return None

    def put(self, name: ImageName, tag: StoredTag) -> None:
        """Point the tag at its manifest or index."""
        self.ensure_links(name, tag)
        for image in tag.images.values():
            os.utime(self._layout.get_index_link(name, image.digest), (image.put_at, image.put_at))
        self._check_lease()
        write_link(self._layout.get_current_link(name), tag.digest, tag.written_at)
        self._remember(name, tag.digest)

    def ensure_links(self, name: ImageName, tag: StoredTag) -> None:
        """Create the missing blob and manifest links of a tag, without changing its current link."""
        layout = self._layout
        at = tag.written_at
        for digest in tag.blob_digests:
            _ensure_link(layout.get_layer_link(name.repository, digest), digest, at)
        for digest in tag.manifest_digests:
            _ensure_link(layout.get_revision_link(name.repository, digest), digest, at)
            _ensure_link(layout.get_index_link(name, digest), digest, at)

    def link_until(self, repository: str, digest: str, until: float) -> None:
        """Let a repository serve a blob that no tag needs. The link's modification time is its expiry."""
        link = self._layout.get_layer_link(repository, digest)
        write_link(link, digest, max(until, link.stat().st_mtime) if link.exists() else until)

    def remove(self, name: ImageName) -> None:
        """Delete a tag on purpose, so that it is not recovered."""
        self._check_lease()
        self.deleted.add(self._layout.get_tag_dir(name))
        self.unlink(name)

    def is_deleted(self, reference: str) -> bool:
        """Return whether a tag was deleted on purpose."""
        return self._layout.get_tag_dir(parse_image_name(reference)) in self.deleted

    def unlink(self, name: ImageName) -> None:
        """Delete the tag's current link, if it exists."""
        link = self._layout.get_current_link(name)
        self._check_lease()
        link.unlink(missing_ok=True)
        self._digests.pop(name, None)
        with suppress(FileNotFoundError):
            sync_directory(link.parent)

    def remove_unused_links(self, tags: Mapping[str, StoredTag], now: float) -> set[str]:
        """Delete the links that no tag needs, and return the digests of those that have not expired.

        `tags` must contain all tags in the store, by reference.
        """
        published: set[str] = set()
        by_repository: dict[str, dict[ImageName, StoredTag]] = {}
        for reference, tag in tags.items():
            name = parse_image_name(reference)
            by_repository.setdefault(name.repository, {})[name] = tag
        for directory in list(_find_repository_dirs(self._layout.repositories_dir)):
            repository = directory.relative_to(self._layout.repositories_dir).as_posix()
            links = self._layout.get_layers_dir(repository).glob(f"*/{LINK}")
            unexpired = {read_link(link) for link in links if link.stat().st_mtime > now}
            self._prune_repository(repository, by_repository.get(repository, {}), unexpired)
            published |= unexpired
        return published

    def _prune_repository(self, repository: str, tags: Mapping[ImageName, StoredTag], unexpired: Set[str]) -> None:
        """Delete an image repository's unused tag, manifest and layer link files, and the repository if it is empty."""
        layout = self._layout
        self._delete_entries_except(
            layout.get_layers_dir(repository),
            {_strip_algorithm(digest) for tag in tags.values() for digest in (*tag.blob_digests, *unexpired)},
        )
        self._delete_entries_except(
            layout.get_revisions_dir(repository),
            {_strip_algorithm(digest) for tag in tags.values() for digest in tag.manifest_digests},
        )
        self._delete_entries_except(layout.get_tags_dir(repository), {name.tag for name in tags})
        for name, tag in tags.items():
            self._delete_entries_except(layout.get_index_dir(name), set(map(_strip_algorithm, tag.manifest_digests)))
        if not tags:
            self._remove_repository(layout.get_repository_dir(repository))

    def _delete_entries_except(self, directory: Path, names: Set[str]) -> None:
        """Delete the links in the subdirectories of `directory` whose name is not in `names`."""
        if directory.is_dir():
            for path in directory.iterdir():
                if path.name not in names:
                    self._check_lease()
                    _delete_links(path)

    def _remove_repository(self, directory: Path) -> None:
        """Delete a repository's own directories, and then its parent directories while they are empty."""
        for subdirectory in (LAYERS, MANIFESTS):
            self._check_lease()
            _delete_links(directory / subdirectory)
        with suppress(OSError):
            while directory != self._layout.repositories_dir:
                directory.rmdir()
                directory = directory.parent


def list_links(layout: StorageLayout) -> Iterator[Path]:
    """Yield the link files of all repositories. Unlike `rglob`, this also enters linked directories."""
    for repository in _find_repository_dirs(layout.repositories_dir):
        for pattern in (f"{LAYERS}/*/*", f"{MANIFESTS}/*/*/*", f"{MANIFESTS}/tags/*/index/*/*"):
            yield from repository.glob(f"{pattern}/{LINK}")


def find_foreign_repository(layout: StorageLayout) -> Path | None:
    """Return a repository that Fairlead did not write. A CNCF Distribution registry has the same layout."""
    for directory in _find_repository_dirs(layout.repositories_dir):
        name = ImageName(directory.relative_to(layout.repositories_dir).as_posix(), "latest")
        if not _is_canonical_name(name) or (directory / "_uploads").exists():
            return directory
    return None


def _delete_links(root: Path) -> None:
    """Delete the link files under a directory, and then its empty directories. Symbolic links are not followed."""
    if root.is_symlink():
        return
    for directory, _, files in os.walk(root, topdown=False):
        if LINK in files:
            Path(directory, LINK).unlink()
        with suppress(OSError):
            Path(directory).rmdir()


def _find_repository_dirs(directory: Path) -> Iterator[Path]:
    """Yield the repository directories under `directory`. Repositories can be nested."""
    try:
        subdirectories = sorted(path for path in directory.iterdir() if path.is_dir())
    except FileNotFoundError:
        return
    for path in subdirectories:
        if path.name.startswith("_"):
            continue
        if any(path.glob("_*")):
            yield path
        yield from _find_repository_dirs(path)


def _is_canonical_name(name: ImageName) -> bool:
    """Return whether the image name is valid and in the normalized form that Fairlead writes."""
    try:
        return parse_image_name(str(name)) == name
    except Invalid:
        return False


def _ensure_link(link: Path, digest: str, at: float) -> None:
    """Write a link file unless it already points to `digest`."""
    if read_link(link) != digest:
        write_link(link, digest, at)


def _strip_algorithm(digest: str) -> str:
    """Return a digest without its "sha256:" prefix."""
    return digest.removeprefix(f"{ALGORITHM}:")
