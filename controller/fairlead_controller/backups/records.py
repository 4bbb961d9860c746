"""Reads and changes the snapshot records, and writes the related events in the same transaction."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy import retention
from fairlead_controller.backups.policy.listings import Listing, RecordsByName, merge_listing
from fairlead_controller.backups.policy.replicas import MAX_CANDIDATES, list_endangered
from fairlead_controller.backups.policy.schedule import CLOCK_TOLERANCE_SECONDS, SnapshotPeriod
from fairlead_controller.backups.policy.space import list_evictable
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.fleet_state.copy_holders import find_own_node, read_copy_placement
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotRecord
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.status.fleet_concerns import MAX_BACKUP_AGE_SECONDS
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.protocol.snapshots import build_snapshot_name, parse_cluster_name
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import run_shielded

SYSTEM = "fairlead"
"""The principal of the events that no user requested."""


@dataclass(frozen=True)
class RecordChange:
    """A record to store, an event to append, or both."""

    record: SnapshotRecord | None = None
    event: Event | None = None


class SnapshotRecords:
    """The snapshot records in the database, and the names that running work has reserved or is using."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps = deps
        self._reserved: set[str] = set()
        self._last_name_times: dict[str, int] = {}
        self._in_use: Counter[str] = Counter()

    async def get(self, name: str) -> SnapshotRecord | None:
        """Return the record of a snapshot that has not been deleted."""
        return await self._deps.store.read(lambda repositories: repositories.snapshots.get(name))

    async def list_by_name(self, cluster: str = "") -> RecordsByName:
        """Return the records of one cluster or all clusters, including the deleted ones."""
        return await self._deps.store.read(partial(_read_by_name, cluster=cluster))

    async def read_state(self, cluster: str) -> BackupState:
        """Return the input for the decisions about a cluster's snapshots."""
        state = await self._deps.store.read(await self._build_state_reader(cluster))
        usages = {node_id: self._deps.sessions.get_usage(node_id) for node_id in state.control_plane_ids}
        return replace(state, disks={node_id: usage.disks for node_id, usage in usages.items() if usage})

    async def reserve_name(self, cluster: str) -> str:
        """Return an unused name for a new snapshot, which the caller must pass to `free_name`.

        Names have a resolution of one second, so the next free second is used, even after a deletion.
        """
        used, now = await self.list_by_name(cluster), int(self._deps.clock.now())
        previous = self._last_name_times.get(cluster, 0)
        at = previous + 1 if now <= previous < now + CLOCK_TOLERANCE_SECONDS else now
        while (name := build_snapshot_name(cluster, at)) in used:
            at += 1
        self._last_name_times[cluster] = at
        self._reserved.add(name)
        return name

    def free_name(self, name: str) -> None:
        """End the reservation of a name, after its record was stored or the attempt failed."""
        self._reserved.discard(name)

    @contextmanager
    def protect(self, name: str) -> Iterator[None]:
        """Prevent the deletion of a snapshot during the block."""
        self._in_use[name] += 1
        try:
            yield
        finally:
            self._in_use -= Counter([name])

    async def add(self, record: SnapshotRecord, event: Event) -> None:
        """Store the record of a new snapshot."""
        await self._commit(lambda _: [RecordChange(record, event)])

    async def add_event(self, event: Event) -> None:
        """Append an event that changes no record."""
        await self._commit(lambda _: [RecordChange(event=event)])

    async def update(
        self, name: str, change: Callable[[SnapshotRecord], SnapshotRecord], event: Event | None = None
    ) -> SnapshotRecord | None:
        """Change a record, which may be marked as deleted, and return it. Return None if there is no record."""

        def plan(repositories: Repositories) -> list[RecordChange]:
            record = repositories.snapshots.get(name) or _read_by_name(repositories, parse_cluster_name(name)).get(name)
            return [RecordChange(change(record), event)] if record else []

        return next((stored.record for stored in await self._commit(plan)), None)

    async def delete(self, name: str, principal: str) -> SnapshotRecord:
        """Mark a snapshot as deleted and return its previous record. Raises `Missing` or `Refused`."""
        read_state = await self._build_state_reader(parse_cluster_name(name))
        await self._check_original_stopped(await self._deps.store.read(read_state), name)
        previous: list[SnapshotRecord] = []

        def plan(repositories: Repositories) -> list[RecordChange]:
            if (record := repositories.snapshots.get(name)) is None:
                raise build_not_found_error(name)
            state = read_state(repositories)
            _require_unused(state, record)
            if _is_shared(state, record):
                _require_original_nodes(state, record)
            previous.append(record)
            event = Event("snapshot-deleted", f"Deleted etcd snapshot {name}.", record.cluster, principal=principal)
            return [RecordChange(retention.mark_deleted(state, record), event)]

        await self._commit(plan)
        return previous[-1]

    async def _check_original_stopped(self, state: BackupState, name: str) -> None:
        """Raise `Refused` if a snapshot's controller may still run, and none of its nodes is left to disprove that."""
        record = next((record for record in state.records if record.name == name), None)
        if record is None or not _is_shared(state, record) or _list_original_ids(state, record):
            return
        written_at = await self._deps.read_other_writer_time(state.lineage)
        remaining = written_at + MAX_BACKUP_AGE_SECONDS - state.period.now
        if written_at and remaining > 0:
            raise Refused(
                f"Snapshot {name} may belong to another copy of this controller, which wrote to the S3 storage "
                "recently.",
                f"Make sure that the other controller is stopped, and try again in {format_duration(remaining)}.",
                reason=Reason.STORAGE_NOT_OWNED,
            )

    async def evict_for_space(self, record: SnapshotRecord) -> bool:
        """Mark a snapshot as evicted. Return False if it must stay, for example because a restore has started."""
        read_state = await self._build_state_reader(record.cluster)

        def plan(repositories: Repositories) -> list[RecordChange]:
            return [
                _plan_eviction(current, "newer snapshots need the disk space")
                for current in list_evictable(read_state(repositories))
                if current.name == record.name
            ]

        return bool(await self._commit(plan))

    async def apply_retention(self, cluster: str) -> BackupState:
        """Mark the expired snapshots as deleted, drop the copies on removed nodes, and return the resulting state."""
        while _plan_retention(state := await self.read_state(cluster)):
            await self._commit(partial(_replan_retention, read_state=await self._build_state_reader(cluster)))
        return state

    async def apply_listing(self, listing: Listing, cluster: str = "") -> set[str]:
        """Correct the records with the contents of a node or storage, and return the clusters that have changes."""
        plan = partial(_plan_merge, listing=listing, cluster=cluster, reserved=frozenset(self._reserved))
        changes = await self._commit(plan) if await self._deps.store.read(plan) else []
        return {change.record.cluster for change in changes if change.record}

    async def _build_state_reader(self, cluster: str) -> Callable[[Repositories], BackupState]:
        """Capture the state that is not in the database, because a transaction may run in another thread."""
        locations = frozenset(await self._deps.get_storages())
        now, reachable_ids = self._deps.clock.now(), self._deps.sessions.get_reachable_ids()
        in_use = frozenset(self._in_use)
        connected_ids = self._deps.sessions.get_connected_ids()

        def read_state(repositories: Repositories) -> BackupState:
            fleet, revision = repositories.fleets.get(), repositories.clusters.get_revision(cluster)
            nodes = {node.id: node for node in repositories.nodes.all() if not node.revoked}
            control_plane_ids = frozenset(
                claim.node_id
                for claim in repositories.claims.all()
                if claim.cluster == cluster and claim.role is NodeRole.CONTROL_PLANE and claim.node_id in nodes
            )
            period = SnapshotPeriod(revision.first_accepted_at if revision else now, now)
            expiry_clock = repositories.expiry_clock.get()
            state = BackupState(
                repositories.clusters.get(cluster),
                period,
                period.put_future_last(repositories.snapshots.all(cluster)),
                repositories.snapshots.list_deleted(cluster),
                nodes,
                control_plane_ids,
                reachable_ids,
                locations,
                in_use,
                is_unconfirmed=fleet is not None and fleet.restored_at > 0,
                lineage=fleet.lineage if fleet else "",
                connected_ids=connected_ids,
                is_history_held=expiry_clock.hold_seconds > 0,
                expiry_time=expiry_clock.time if expiry_clock.checked_at else None,
            )
            return _add_placement(repositories, state)

        return read_state

    async def _commit(self, plan: Callable[[Repositories], list[RecordChange]]) -> list[RecordChange]:
        """Compute and store changes in one transaction. A record without copies is removed."""
        now = self._deps.clock.now()

        def write(repositories: Repositories) -> list[RecordChange]:
            changes = plan(repositories)
            for change in changes:
                if change.record and change.record.copies:
                    repositories.snapshots.put(change.record)
                elif change.record:
                    repositories.snapshots.remove(change.record.name)
                if change.event:
                    repositories.events.append(change.event, now)
            return changes

        async def write_and_notify() -> list[RecordChange]:
            changes = await self._deps.store.write(write)
            self._deps.feed.publish("events")  # also refreshes the views that show the copies
            return changes

        return await run_shielded(write_and_notify())


def build_not_found_error(name: str, detail: str = "") -> Missing:
    """Return the error for a snapshot that does not exist."""
    return Missing(
        f"Snapshot {name[:100]!r} not found. {detail}".strip(),
        "Run `fairlead backup snapshot ls CLUSTER` to list snapshots.",
        reason=Reason.SNAPSHOT_NOT_FOUND,
    )


def describe_place(copy: SnapshotCopy) -> str:
    """Return where a copy is stored, such as "on node web-1" or "in S3"."""
    return {CopyLocation.CONTROLLER: "on the controller", CopyLocation.S3: "in S3"}.get(
        copy.location, f"on node {copy.node}"
    )


def _add_placement(repositories: Repositories, state: BackupState) -> BackupState:
    """Add the controller's nodes and the holders. Ranking a large fleet is slow, so it happens only on demand."""
    if own := find_own_node(repositories):
        own_ids = frozenset(node.id for node in state.nodes.values() if node.address == own.address)
        state = replace(state, controller_ids=own_ids)
    if not state.locations or not list_endangered(state):
        return state
    ranked = read_copy_placement(repositories, state.reachable_ids).ranked
    holder_ids = [node.id for node in ranked if node.id in state.reachable_ids]
    return replace(state, holder_ids=tuple(holder_ids[:MAX_CANDIDATES]))


def _read_by_name(repositories: Repositories, cluster: str) -> RecordsByName:
    records = (*repositories.snapshots.all(cluster), *repositories.snapshots.list_deleted(cluster))
    return {record.name: record for record in records}


def _is_shared(state: BackupState, record: SnapshotRecord) -> bool:
    """Return whether deleting a snapshot could delete another controller's copy in S3."""
    return record.lineage != state.lineage and CopyLocation.S3 in record.off_node_locations | state.locations


def _list_original_ids(state: BackupState, record: SnapshotRecord) -> set[str]:
    """Return the nodes that joined the fleet before a snapshot."""
    return {node.id for node in state.nodes.values() if node.enrolled_at <= record.created_at}


def _require_original_nodes(state: BackupState, record: SnapshotRecord) -> None:
    """Raise `Refused` unless most nodes from before a snapshot are connected. A copy can have new or stray nodes."""
    ids = _list_original_ids(state, record) or state.reachable_ids
    if 2 * len(ids & state.reachable_ids) <= len(ids):
        raise Refused(
            f"Snapshot {record.name} may belong to another copy of this controller, because too few of the original "
            "nodes are connected.",
            "Delete the snapshot on the controller that the nodes use. If servers are permanently lost, run "
            "`fairlead node forget NAME` first.",
            reason=Reason.STORAGE_NOT_OWNED,
        )


def _require_unused(state: BackupState, record: SnapshotRecord) -> None:
    if record.name in state.restore_names:
        raise Refused(
            f"Snapshot {record.name} cannot be deleted, because a restore of cluster {record.cluster} needs it.",
            f"When the restore has finished, run `fairlead backup snapshot confirm {record.cluster}` and try again.",
            reason=Reason.SNAPSHOT_IN_USE,
        )
    if record.name in state.upgrade_names:
        raise Refused(
            f"Snapshot {record.name} cannot be deleted, because the upgrade of cluster {record.cluster} needs it.",
            "Try again when the upgrade has completed or has been rolled back.",
            reason=Reason.SNAPSHOT_IN_USE,
        )
    if record.name in state.in_use:
        raise Refused(
            f"Snapshot {record.name} cannot be deleted while a node is testing it.",
            "Try again in a minute.",
            reason=Reason.SNAPSHOT_IN_USE,
        )


def _replan_retention(
    repositories: Repositories, read_state: Callable[[Repositories], BackupState]
) -> list[RecordChange]:
    """Decide again in the write transaction, because a restore may have started since the read."""
    return _plan_retention(read_state(repositories))


def _plan_retention(state: BackupState) -> list[RecordChange]:
    """Return the next changes. Lost copies come first, so that a lost snapshot replaces no other."""
    if records := retention.drop_lost_copies(state):
        return [RecordChange(record, _build_loss_event(record, "Its node left the fleet.")) for record in records]
    if records := retention.list_outdated(state):
        return [_plan_eviction(record, "it has expired") for record in records]
    return [
        RecordChange(
            retention.mark_deleted(state, record),
            Event("snapshot-expired", f"Deleted the expired etcd snapshot {record.name}.", record.cluster),
        )
        for record in retention.list_expired(state)
    ]


def _plan_eviction(record: SnapshotRecord, cause: str) -> RecordChange:
    message = f"Deleted etcd snapshot {record.name} from the controller and the nodes, because {cause}."
    return RecordChange(replace(record, is_evicted=True), Event("snapshot-expired", message, record.cluster))


def _plan_merge(
    repositories: Repositories, listing: Listing, cluster: str, reserved: frozenset[str]
) -> list[RecordChange]:
    current, place = _read_by_name(repositories, cluster), describe_place(listing.place)
    changes = []
    for record in merge_listing(listing, current):
        if record.name in current:
            changes.append(RecordChange(record, _build_loss_event(record, f"It is no longer stored {place}.")))
        elif record.name not in reserved:
            event = Event("snapshot-adopted", f"Found etcd snapshot {record.name} {place}.", record.cluster)
            changes.append(RecordChange(record, event))
    return changes


def _build_loss_event(record: SnapshotRecord, cause: str) -> Event | None:
    if record.copies or record.is_deleted or record.is_evicted:
        return None
    return Event("snapshot-lost", f"The last copy of etcd snapshot {record.name} is gone. {cause}", record.cluster)
