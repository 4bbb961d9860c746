"""Verifies a repository's new files without restic, and notices the loss of any file without downloading it.

The name of each file is its SHA-256. The record has the bucket's time of the newest file that was read back, and a
fingerprint of the names and sizes of all packs and indexes up to that time. A second fingerprint has the uploads since
then, because a listing alone cannot show that a new file is missing.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.backups.objects.store import RepositoryFiles, StoredObject, verify_chunks
from fairlead_controller.model.backups.volumes import EMPTY_FINGERPRINT, VolumeRepository
from fairlead_controller.volumes.repositories.fingerprints import add_file
from fairlead_controller.volumes.repositories.local_restic import TROUBLESHOOTING
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

_PACK_NAME = re.compile(r".*/data/([0-9a-f]{2})/[0-9a-f]{64}")


@dataclass
class Listing:
    """A summary of packs and indexes. `pack_prefixes` has the first byte of each pack's ID."""

    size: int = 0
    newest_at: float = 0.0
    pack_prefixes: set[int] = field(default_factory=set)
    fingerprint: str = EMPTY_FINGERPRINT

    def add(self, item: StoredObject) -> None:
        """Add a file to the summary."""
        self.size += item.size
        self.newest_at = max(self.newest_at, item.modified_at)
        self.fingerprint = add_file(self.fingerprint, item.name, item.size)
        if match := _PACK_NAME.fullmatch(item.name):
            self.pack_prefixes.add(int(match[1], 16))


async def read_new_files(
    files: RepositoryFiles, record: VolumeRepository, count_bytes: Callable[[int], None]
) -> tuple[Listing, bool]:
    """Compare the new files with their names. Return the listing, and whether it differs from the record.

    Raises `Refused` if a new file is damaged.
    """
    listing = Listing()
    known = Listing()
    unread = Listing()
    ambiguous = []
    async for item in _iter_files(files, record.path, "data", "index"):
        listing.add(item)
        if item.modified_at > record.read_until:
            unread.add(item)
            await _verify_file(files, item, count_bytes)
            continue
        known.add(item)
        if item.modified_at == record.read_until:
            ambiguous.append(item)
    has_changed = known.fingerprint != record.fingerprint
    if has_changed:  # a bucket's times can be whole seconds, so these files may be new
        for item in ambiguous:
            await _verify_file(files, item, count_bytes)
    unverified = {backup.id for backup in record.backups if not backup.verified_at}
    async for item in _iter_files(files, record.path, "snapshots"):
        if item.name.rpartition("/")[2] in unverified:
            await _verify_file(files, item, count_bytes)
    return listing, has_changed or unread.fingerprint != record.unread_fingerprint


async def refresh_fingerprints(
    files: RepositoryFiles, record: VolumeRepository, hidden: Collection[str]
) -> VolumeRepository:
    """Return a record that expects the bucket's current packs and indexes, except for `hidden`."""
    known = Listing()
    unread = Listing()
    async for item in _iter_files(files, record.path, "data", "index"):
        if item.name not in hidden:
            listing = unread if item.modified_at > record.read_until else known
            listing.add(item)
    return replace(record, fingerprint=known.fingerprint, unread_fingerprint=unread.fingerprint)


async def _iter_files(files: RepositoryFiles, path: str, *directories: str) -> AsyncIterator[StoredObject]:
    for directory in directories:
        async for item in files.iter_objects(f"{path}/{directory}/"):
            if not item.name.endswith("/"):
                yield item


async def _verify_file(files: RepositoryFiles, item: StoredObject, count_bytes: Callable[[int], None]) -> None:
    build_error = partial(_build_damage_error, files.locate(item.name))
    async with aclosing(files.read(item.name)) as chunks:
        async for chunk in verify_chunks(chunks, item.size, item.name.rpartition("/")[2], build_error):
            count_bytes(len(chunk))


def _build_damage_error(location: str, cause: str) -> Refused:
    return Refused(f"{location} is damaged: {cause}.", TROUBLESHOOTING, reason=Reason.SNAPSHOT_DAMAGED)
