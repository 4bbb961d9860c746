"""Keeps track of the uploads that become no backup.

The repository's record is a write-ahead log. `needs_prune` is set before the first upload, and a snapshot is added to
`preliminary_ids` before it is stored. A crash at any moment therefore leaves a record that `expiry.cleanup` acts on.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.model.backups.volumes import EMPTY_FINGERPRINT, VolumeRepository
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.volumes.repositories.fingerprints import combine_fingerprints
from fairlead_controller.volumes.repositories.rest_server import Grant

MAX_PRELIMINARY_BYTES = 16 * 1024**2
"""How much the preliminary passes of successful backups may upload in total before a prune."""


@dataclass
class UploadLog:
    """The passes of one exclusive use of a repository."""

    _passes: list[Grant] = field(default_factory=list)
    _has_other_garbage: bool = False
    """Whether the repository needs a prune regardless of these passes."""

    @property
    def uploaded_bytes(self) -> int:
        return sum(grant.uploaded_bytes for grant in self._passes)

    async def begin_pass(self, catalog: VolumeCatalog, grant: Grant) -> None:
        """Record that a grant is about to upload data."""
        if not self._passes:
            record = await catalog.read(grant.repository)
            self._has_other_garbage = record.needs_prune
            await catalog.write(replace(record, needs_prune=True))
        grant.before_snapshot = partial(_log_snapshot, catalog, grant)
        self._passes.append(grant)

    def add_uploads(self, record: VolumeRepository) -> VolumeRepository:
        """Return a record that expects the new packs and indexes. The caller writes it, or causes an extra check."""
        fingerprints = [grant.upload_fingerprint for grant in self._passes]
        for grant in self._passes:
            grant.upload_fingerprint = EMPTY_FINGERPRINT
        return replace(record, unread_fingerprint=combine_fingerprints(record.unread_fingerprint, *fingerprints))

    async def settle(self, catalog: VolumeCatalog, path: str, snapshot_ids: Collection[str]) -> None:
        """Delete unwanted snapshots, and record whether the passes have left data that is worth a prune."""
        if not self._passes:
            return
        record = await delete_snapshots(catalog, await catalog.read(path), snapshot_ids)
        recorded = {backup.id for backup in record.backups}
        unrecorded = [grant for grant in self._passes if recorded.isdisjoint(grant.snapshots)]
        uploaded = sum(grant.uploaded_bytes for grant in unrecorded)
        has_failed = uploaded > 0 and len(unrecorded) == len(self._passes)
        total = record.preliminary_bytes + uploaded
        needs_prune = self._has_other_garbage or has_failed or total > MAX_PRELIMINARY_BYTES
        await catalog.write(replace(self.add_uploads(record), needs_prune=needs_prune, preliminary_bytes=total))
        self._passes = []


async def delete_snapshots(
    catalog: VolumeCatalog, record: VolumeRepository, snapshot_ids: Collection[str]
) -> VolumeRepository:
    """Delete snapshots, except those of recorded backups. Return the updated record, which the caller writes."""
    recorded = {backup.id for backup in record.backups}
    for snapshot_id in sorted(set(snapshot_ids) - recorded):
        await catalog.bucket.unencrypted.delete(f"{record.path}/snapshots/{snapshot_id}")
    remaining = set(record.preliminary_ids) - recorded - set(snapshot_ids)
    return replace(record, preliminary_ids=tuple(sorted(remaining)))


async def _log_snapshot(catalog: VolumeCatalog, grant: Grant, snapshot_id: str) -> None:
    if snapshot_id in await catalog.bucket.files.list_names(f"{grant.repository}/snapshots"):
        return  # a node must not get a user's snapshot deleted by uploading it again
    record = await catalog.read(grant.repository)
    if grant.error:
        raise grant.error  # the record may have another writer by now
    if snapshot_id not in record.preliminary_ids:
        await catalog.write(replace(record, preliminary_ids=(*record.preliminary_ids, snapshot_id)))
