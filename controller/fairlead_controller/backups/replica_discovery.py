"""Finds the replicas that nodes really store, and corrects the records.

After a takeover, a replica can be the only trace of a snapshot that is newer than the database. Each node has at most
one running scan, which requests can wait for. A node is scanned again after an hour, a failure or a disconnection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from math import inf

import structlog

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.discovery import LIST_TIMEOUT_SECONDS, RESCAN_SECONDS, index_valid_records
from fairlead_controller.backups.policy.listings import Listing
from fairlead_controller.backups.policy.replicas import MAX_CANDIDATES
from fairlead_controller.backups.records import SnapshotRecords
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.fleet_state.copy_holders import read_copy_placement
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.facts import Capability

_log = structlog.get_logger(__name__)


class ReplicaScanner:
    """Lists the replicas of all clusters. `on_change` receives each cluster whose records have changed."""

    def __init__(
        self,
        deps: BackupDependencies,
        records: SnapshotRecords,
        background: BackgroundTasks,
        on_change: Callable[[str], None],
    ) -> None:
        self._deps = deps
        self._records = records
        self._background = background
        self._on_change = on_change
        self._scanned_at: dict[SnapshotCopy, float] = {}
        self._running: dict[SnapshotCopy, asyncio.Task[None]] = {}

    async def start_due_scans(self) -> None:
        """Scan the nodes that may store replicas in the background, unless their last scan is recent."""
        connected_ids = self._deps.sessions.get_connected_ids()
        places = await self._deps.store.read(partial(_list_places, connected_ids=connected_ids))
        self._scanned_at = {place: at for place, at in self._scanned_at.items() if place in places}
        for place in places - self._running.keys():
            if abs(self._deps.clock.now() - self._scanned_at.get(place, -inf)) >= RESCAN_SECONDS:
                self._running[place] = self._background.start(self._try_scan(place), f"list replicas on {place.node}")

    async def wait_for_due_scans(self) -> None:
        """Start the due scans and wait for them. Slow scans continue in the background."""
        await self.start_due_scans()
        if self._running:
            await asyncio.wait(self._running.values(), timeout=LIST_TIMEOUT_SECONDS)

    async def _try_scan(self, place: SnapshotCopy) -> None:
        try:
            await self._scan(place)
            self._scanned_at[place] = self._deps.clock.now()
        except FairleadError as error:
            _log.warning("cannot list the snapshot replicas", node=place.node, error=error.message)
        finally:
            del self._running[place]

    async def _scan(self, place: SnapshotCopy) -> None:
        before = await self._records.list_by_name()
        storage = await self._deps.open_replicas(place.node_id)
        if storage is None:
            return
        listed = index_valid_records(await storage.list_records())
        for cluster in sorted(await self._records.apply_listing(Listing(place, listed, before))):
            self._on_change(cluster)
        # No record refers to an interrupted replica, so retention would never delete it.
        for name in await storage.list_incomplete():
            if place.node_id in self._deps.sessions.get_reachable_ids() and await self._records.get(name) is None:
                await storage.delete_files(name)


def _list_places(repositories: Repositories, connected_ids: Collection[str]) -> set[SnapshotCopy]:
    """Return the connected nodes that have recorded replicas, or that this or an earlier controller would choose."""
    placement = read_copy_placement(repositories, connected_ids)
    nodes = [node for node in placement.ranked if node.id in connected_ids][:MAX_CANDIDATES]
    if placement.own and Capability.COPIES in placement.own.facts.capabilities:
        nodes.append(placement.own)
    places = {SnapshotCopy(CopyLocation.REPLICA, node.id, node.name) for node in nodes}
    places.update(copy for record in repositories.snapshots.all() for copy in record.replicas)
    return {place for place in places if place.node_id in connected_ids}
