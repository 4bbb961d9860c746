"""Decides which snapshots to evict from a controller's disk that is short of space."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.backups.policy.replicas import select_last_redundant
from fairlead_controller.backups.policy.state import VERIFICATION_SIZE_FACTOR, BackupState
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotKind, SnapshotRecord, SnapshotSpace

ASSUMED_COMPRESSION_RATIO = 4
"""Applies to the first copy of a cluster."""


def estimate_stored_bytes(state: BackupState, space: SnapshotSpace, record: SnapshotRecord) -> int:
    """Return the expected size of a snapshot's copy, from the compression of the cluster's newest copy."""
    for stored in state.records:
        if stored.name in space.sizes:
            return record.snapshot.size_bytes * space.sizes[stored.name] // max(stored.snapshot.size_bytes, 1)
    return record.snapshot.size_bytes // ASSUMED_COMPRESSION_RATIO


def compute_working_bytes(state: BackupState) -> int:
    """Return the space that the controller's server needs to create and verify snapshots, if no other server can."""
    if state.control_plane_ids and state.control_plane_ids <= state.controller_ids:
        return VERIFICATION_SIZE_FACTOR * state.snapshot_bytes
    return 0


def list_evictable(state: BackupState) -> Iterator[SnapshotRecord]:
    """Yield the scheduled snapshots that may be evicted for newer ones.

    The controller's newest copy stays, unless a newer snapshot has a replica or is in S3.
    """
    if state.is_suspended:
        return
    kept_names = state.essential_names | state.protected_names | select_last_redundant(state)
    has_newer_copy = False
    for record in state.records:
        is_last_copy = CopyLocation.CONTROLLER in record.off_node_locations and not has_newer_copy
        if record.kind is SnapshotKind.SCHEDULED and record.name not in kept_names and not is_last_copy:
            yield record
        is_copied = any(copy.location is not CopyLocation.NODE for copy in state.list_readable_copies(record))
        if is_copied and record.is_usable and record.has_own_data:
            has_newer_copy = True


def choose_evictions(
    candidates: Iterable[SnapshotRecord], space: SnapshotSpace, required_bytes: int, working_bytes: int
) -> list[SnapshotRecord]:
    """Return the oldest candidates that free the required space and, as far as possible, the working space.

    Return none if the required space is out of reach, because the snapshots would then be lost for nothing.
    """
    chosen = []
    spare_bytes = space.spare_bytes
    for record in sorted(candidates, key=lambda record: record.named_at):
        if spare_bytes < required_bytes + working_bytes and record.name in space.sizes:
            chosen.append(record)
            spare_bytes += space.sizes[record.name]
    return chosen if spare_bytes >= required_bytes else []


def can_abandon(state: BackupState, record: SnapshotRecord) -> bool:
    """Return whether to evict a snapshot that does not fit on the controller, instead of keeping it on its node."""
    is_replaced = any(
        newer.named_at > record.named_at and CopyLocation.CONTROLLER in newer.off_node_locations
        for newer in state.records
    )
    return is_replaced or any(state.is_short_of_space(copy.node_id) for copy in record.copies)


def count_fitting(state: BackupState, space: SnapshotSpace) -> int | None:
    """Return how many scheduled snapshots fit on the controller, or None before their size is known."""
    scheduled = state.period.select(state.records, SnapshotKind.SCHEDULED)
    sizes = [space.sizes[record.name] for record in scheduled if record.name in space.sizes]
    if not sizes:
        return None
    available_bytes = sum(sizes) + space.spare_bytes - compute_working_bytes(state)
    return max(available_bytes, 0) // max(sizes[0], 1)
