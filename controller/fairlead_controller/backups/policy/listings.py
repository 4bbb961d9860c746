"""Corrects the snapshot records with the list of copies that a node or a storage really has."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotRecord

RecordsByName = Mapping[str, SnapshotRecord]


@dataclass(frozen=True)
class Listing:
    """The snapshots in one `place`. `before` has the records, including deleted ones, from before the list was read."""

    place: SnapshotCopy
    listed: RecordsByName
    before: RecordsByName
    can_adopt: bool = True


def merge_listing(listing: Listing, current: RecordsByName) -> Iterator[SnapshotRecord]:
    """Yield the new and the changed records.

    The list may be older than a change to a record, so a copy that was added or removed since `before` is left alone.
    """
    for name in sorted({*listing.listed, *current}):
        if name in current:
            if (merged := _merge_record(listing, current[name])) != current[name]:
                yield merged
        elif listing.can_adopt and name not in listing.before:
            yield replace(listing.listed[name], copies=(listing.place,), is_deleted=False)


def _merge_record(listing: Listing, record: SnapshotRecord) -> SnapshotRecord:
    place, listed, before = listing.place, listing.listed.get(record.name), listing.before.get(record.name)
    if (place in record.copies) != (before is not None and place in before.copies):
        return record
    if listed is not None and listed.snapshot.sha256 == record.snapshot.sha256:
        return add_copy(_fill_in_details(record, listed), place)
    # A storage does not list a partly deleted copy, so only a completed deletion removes that entry.
    return record if record.is_deleted and place.location is not CopyLocation.NODE else remove_copy(record, place)


def _fill_in_details(record: SnapshotRecord, stored: SnapshotRecord) -> SnapshotRecord:
    """Add what a restored database does not know. Only a storage has the origin and verification of a snapshot."""
    if stored.spec_revision and not record.spec_revision:
        record = replace(
            record,
            kind=stored.kind,
            node=stored.node,
            lineage=stored.lineage,
            spec_revision=stored.spec_revision,
            kubernetes_version=stored.kubernetes_version,
        )
    if record.secret_key_ids is None:
        record = replace(record, secret_key_ids=stored.secret_key_ids)
    key_ids = tuple(dict.fromkeys((*record.key_ids, *stored.key_ids)))
    return replace(record, key_ids=key_ids, verification=record.verification or stored.verification)


def add_copy(record: SnapshotRecord, copy: SnapshotCopy, key_id: str = "") -> SnapshotRecord:
    """Return the record with a copy, and with the ID of the key that encrypts the copy."""
    locations = list(CopyLocation)
    copies = sorted(dict.fromkeys((*record.copies, copy)), key=lambda entry: locations.index(entry.location))
    return replace(record, copies=tuple(copies), key_ids=tuple(dict.fromkeys(filter(None, (*record.key_ids, key_id)))))


def remove_copy(record: SnapshotRecord, copy: SnapshotCopy) -> SnapshotRecord:
    """Return the record without a copy."""
    return replace(record, copies=tuple(entry for entry in record.copies if entry != copy))
