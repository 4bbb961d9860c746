"""Computes paths in the registry's storage, following distribution v3.1.2 (registry/storage/paths.go). No I/O.

The layout is:

    ROOT/docker/registry/v2/
        blobs/sha256/AB/ABCD…/data
        repositories/NAME/_layers/sha256/ABCD…/link                     the repository may serve this blob
        repositories/NAME/_manifests/revisions/sha256/ABCD…/link        the repository may serve this manifest
        repositories/NAME/_manifests/tags/TAG/current/link              the tag's current manifest or image index
        repositories/NAME/_manifests/tags/TAG/index/sha256/ABCD…/link   the tag's current and earlier manifests
    ROOT/incoming/        Fairlead's partial uploads

A link file contains its target digest, "sha256:…". No part of a repository name starts with an underscore, so names
cannot collide with these directories.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.images.names import ImageName

ALGORITHM = "sha256"
LAYERS = "_layers"
MANIFESTS = "_manifests"
LINK = "link"
DATA = "data"
_DIGEST_PATTERN = re.compile(rf"{ALGORITHM}:([0-9a-f]{{64}})")


def parse_digest_hex(digest: str) -> str:
    """Return the hex part of a "sha256:…" digest. Raises `Invalid` for any other text."""
    match = _DIGEST_PATTERN.fullmatch(digest)
    if match is None:
        truncated = digest if len(digest) <= 100 else f"{digest[:100]}…"
        raise Invalid(
            f"{truncated!r} is not a valid digest.",
            "Use sha256: followed by 64 lowercase hexadecimal digits.",
            [Problem("digest", f"must have the format sha256:HEX (got {truncated!r})")],
        )
    return match[1]


def is_digest(text: str) -> bool:
    """Return whether the text is a valid "sha256:…" digest."""
    return _DIGEST_PATTERN.fullmatch(text) is not None


@dataclass(frozen=True)
class StorageLayout:
    """The paths of the registry's storage under `root`. Methods raise `Invalid` for a malformed digest."""

    root: Path

    @property
    def incoming_dir(self) -> Path:
        """The directory for partial uploads. It is on the same file system as the blobs, so renames are atomic."""
        return self.root / "incoming"

    @property
    def deleted_tags_file(self) -> Path:
        """The list of the tags that were deleted on purpose."""
        return self.root / "deleted-tags"

    @property
    def sync_state_file(self) -> Path:
        """The tags at the last upload to or download from S3."""
        return self.root / "s3-sync.json"

    @property
    def blobs_dir(self) -> Path:
        """The directory that contains all blobs."""
        return self._storage_dir / "blobs" / ALGORITHM

    @property
    def repositories_dir(self) -> Path:
        """The directory that contains all repositories."""
        return self._storage_dir / "repositories"

    def get_blob_path(self, digest: str) -> Path:
        """Return the path of a blob's content."""
        hex_digest = parse_digest_hex(digest)
        return self.blobs_dir / hex_digest[:2] / hex_digest / DATA

    def get_repository_dir(self, name: str) -> Path:
        """Return the directory of a repository."""
        return self.repositories_dir / name

    def get_layers_dir(self, repository: str) -> Path:
        """Return the directory of a repository's blob links."""
        return self.get_repository_dir(repository) / LAYERS / ALGORITHM

    def get_revisions_dir(self, repository: str) -> Path:
        """Return the directory of a repository's manifest links."""
        return self.get_repository_dir(repository) / MANIFESTS / "revisions" / ALGORITHM

    def get_tags_dir(self, repository: str) -> Path:
        """Return the directory of a repository's tags."""
        return self.get_repository_dir(repository) / MANIFESTS / "tags"

    def get_layer_link(self, repository: str, digest: str) -> Path:
        """Return the path of the link that lets a repository serve a blob."""
        return self.get_layers_dir(repository) / parse_digest_hex(digest) / LINK

    def get_revision_link(self, repository: str, digest: str) -> Path:
        """Return the path of the link that lets a repository serve a manifest."""
        return self.get_revisions_dir(repository) / parse_digest_hex(digest) / LINK

    def get_tag_dir(self, name: ImageName) -> Path:
        """Return the directory of an image's tag."""
        return self.get_tags_dir(name.repository) / name.tag

    def get_current_link(self, name: ImageName) -> Path:
        """Return the path of the link from a tag to its current manifest."""
        return self.get_tag_dir(name) / "current" / LINK

    def get_index_dir(self, name: ImageName) -> Path:
        """Return the directory of the links to a tag's current and earlier manifests."""
        return self.get_tag_dir(name) / "index" / ALGORITHM

    def get_index_link(self, name: ImageName, digest: str) -> Path:
        """Return the path of the link to one manifest in a tag's history."""
        return self.get_index_dir(name) / parse_digest_hex(digest) / LINK

    def parse_current_link(self, current_link: Path) -> ImageName:
        """Return the image name for a path from `get_current_link`."""
        tag = current_link.parent.parent
        repository = tag.parent.parent.parent
        return ImageName(repository.relative_to(self.repositories_dir).as_posix(), tag.name)

    @property
    def _storage_dir(self) -> Path:
        """The directory in which the registry keeps its blobs and repositories."""
        return self.root / "docker" / "registry" / "v2"
