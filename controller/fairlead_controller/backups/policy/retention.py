"""The retention rules: which snapshots expire, and which copies the nodes no longer need."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_controller.backups.policy.replicas import select_last_redundant
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_wire.protocol.snapshots import RETAINED_SNAPSHOTS

SCHEDULED_ON_NODES = 3
"""The number of newest scheduled snapshots that stay on the nodes, for a restore without the controller."""
PRE_RESTORE_RETENTION = 5
PRE_UPGRADE_RETENTION = 6
"""Three upgrades with two snapshots each."""
MANUAL_RETENTION = 100
"""Keeps a cron job that runs `fairlead backup snapshot create` from filling the disks."""
FORMER_RETENTION_SECONDS = 60 * 86_400
"""Longer than the largest step of the `ExpiryClock`, so that a wrong date cannot expire recent snapshots."""
FORMER_RETENTION = 100
"""Limits the snapshots of a cluster that is deleted and created again more often than they expire."""
_USER_KINDS = (SnapshotKind.MANUAL, SnapshotKind.IMPORTED)


def list_expired(state: BackupState) -> list[SnapshotRecord]:
    """Return this lineage's snapshots that enough newer snapshots of the same kind have replaced."""
    return _list_over_limits(state, [record for record in state.records if record.lineage == state.lineage])


def list_outdated(state: BackupState) -> list[SnapshotRecord]:
    """Return the automatic snapshots of earlier lineages and deleted clusters to evict.

    Their copies in S3 stay, because another controller may own them.
    """
    if state.is_suspended or state.is_history_held:
        return []
    inherited = [record for record in _list_over_limits(state, state.records) if record.lineage != state.lineage]
    former = state.former_records
    now = state.period.now
    if state.expiry_time is not None:
        now = min(now, state.expiry_time)
    if any(now - record.named_at < FORMER_RETENTION_SECONDS for record in former):
        former = former[FORMER_RETENTION:]
    return [
        record
        for record in (*inherited, *former)
        if record.kind not in _USER_KINDS and not record.is_evicted
        if record.name not in state.essential_names | state.protected_names
    ]


def count_permanent(state: BackupState) -> int:
    """Return the number of users' snapshots to which no limit applies."""
    manual = state.period.select(state.records, SnapshotKind.MANUAL)
    limited_count = sum(record.lineage == state.lineage for record in manual)
    return sum(record.kind in _USER_KINDS for record in state.records) - limited_count


def _list_over_limits(state: BackupState, records: Sequence[SnapshotRecord]) -> list[SnapshotRecord]:
    if state.cluster is None or state.is_suspended:
        return []
    limits = {
        SnapshotKind.PRE_RESTORE: PRE_RESTORE_RETENTION,
        SnapshotKind.PRE_UPGRADE: PRE_UPGRADE_RETENTION,
        SnapshotKind.MANUAL: MANUAL_RETENTION,
    }
    if schedule := state.schedule:
        limits[SnapshotKind.SCHEDULED] = schedule.retention
    kept_names = state.protected_names | select_last_redundant(state)
    return [
        record
        for kind, limit in limits.items()
        for record in _list_replaced(state.period.select(records, kind), limit)
        if record.name not in kept_names
    ]


def _list_replaced(records: Sequence[SnapshotRecord], limit: int) -> Iterator[SnapshotRecord]:
    """Yield the snapshots with at least `limit` replacements, except the newest verified one."""
    newest_verified = next((record for record in records if record.is_verified), None)
    for index, record in enumerate(records[limit:], limit):
        if record is not newest_verified and sum(_can_replace(newer, record) for newer in records[:index]) >= limit:
            yield record


def _can_replace(newer: SnapshotRecord, older: SnapshotRecord) -> bool:
    """Return whether `newer` is as safe as `older`. An outage of a storage must not expire the snapshots in it."""
    return older.is_damaged or (newer.is_usable and newer.off_node_locations >= older.off_node_locations)


def list_surplus_node_copies(state: BackupState) -> list[tuple[SnapshotRecord, SnapshotCopy]]:
    """Return the copies on nodes of the older snapshots that are also stored off the nodes.

    A node that is short of space keeps only the newest snapshot.
    """
    if state.is_suspended:
        return []
    scheduled = [record for record in state.records if record.kind is SnapshotKind.SCHEDULED]
    others = [record for record in state.records if record.kind is not SnapshotKind.SCHEDULED]
    old_names = {record.name for record in (*scheduled[SCHEDULED_ON_NODES:], *others[RETAINED_SNAPSHOTS:])}
    short_ids = set(filter(state.is_short_of_space, state.control_plane_ids))
    return [
        (record, copy)
        for record in state.records[1:]
        if _can_leave_nodes(state, record)
        for copy in record.copies
        if copy.location is CopyLocation.NODE and (record.name in old_names or copy.node_id in short_ids)
    ]


def list_evicted_copies(state: BackupState) -> list[tuple[SnapshotRecord, SnapshotCopy]]:
    """Return the copies of evicted snapshots that are still on the controller or on nodes."""
    return [
        (record, copy)
        for record in state.records
        if record.is_evicted and record.name not in state.protected_names
        for copy in record.copies
        if copy.location is not CopyLocation.S3
    ]


def count_files_to_keep(state: BackupState, files: Sequence[str]) -> int:
    """Return `CreateSnapshot.keep` for an agent that can only delete its oldest snapshots.

    `files` has the cluster's snapshots on the node, newest first. The result includes the new snapshot, and is large
    enough that the agent deletes no last copy.
    """
    expendable = {record.name for record in state.records if _can_leave_nodes(state, record)}
    expendable |= {record.name for record in state.deleted}
    needed = max((position for position, name in enumerate(files, 1) if name not in expendable), default=0)
    return max(RETAINED_SNAPSHOTS, needed + 1)


def _can_leave_nodes(state: BackupState, record: SnapshotRecord) -> bool:
    is_needed = state.is_unconfirmed or record.name in state.protected_names
    return not is_needed and (record.is_evicted or bool(record.off_node_locations & state.locations))


def mark_deleted(state: BackupState, record: SnapshotRecord) -> SnapshotRecord:
    """Return the record of a deleted snapshot, with every place that may have a copy.

    A download by a node or an interrupted upload can leave a copy that is not recorded yet. Such a copy would later be
    adopted as a new snapshot.
    """
    nodes = (
        state.get_node_copy(node_id) for node_id in sorted(state.control_plane_ids) if state.can_delete_on(node_id)
    )
    copies = dict.fromkeys((*record.copies, *nodes, *map(SnapshotCopy, sorted(state.locations))))
    return replace(record, copies=tuple(copies), is_deleted=True)


def drop_lost_copies(state: BackupState) -> list[SnapshotRecord]:
    """Return the records that have copies on nodes that left the fleet, without those copies."""
    if state.is_unconfirmed:
        return []
    changed = []
    for record in (*state.records, *state.deleted):
        copies = tuple(copy for copy in record.copies if not copy.node_id or copy.node_id in state.nodes)
        if copies != record.copies:
            changed.append(replace(record, copies=copies))
    return changed
