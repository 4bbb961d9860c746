"""Merges the tags that another controller uploaded to S3 with this controller's tags. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class TagVersion:
    """The digest that a tag points to, and the Unix time at which the tag was written."""

    digest: str
    written_at: float


@dataclass(frozen=True)
class TagMerge:
    """The tags to copy from S3, and the local tags to delete."""

    copied: tuple[str, ...]
    deleted: tuple[str, ...]


def merge_tags(base: Mapping[str, str], local: Mapping[str, TagVersion], remote: Mapping[str, TagVersion]) -> TagMerge:
    """Return the changes that apply the remote changes since `base` to the local tags.

    `base` has each tag's digest at this controller's last upload or download. If both sides have changed a tag, the
    later write wins, and a write wins over a deletion.
    """

    def needs_copy(name: str, theirs: TagVersion) -> bool:
        if theirs.digest == base.get(name):
            return False
        if (ours := local.get(name)) is None:
            return True
        return ours.digest != theirs.digest and (ours.digest == base.get(name) or ours.written_at < theirs.written_at)

    return TagMerge(
        tuple(name for name in sorted(remote) if needs_copy(name, remote[name])),
        tuple(name for name in sorted(local) if name not in remote and local[name].digest == base.get(name)),
    )
