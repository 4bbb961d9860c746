"""Finds the snapshots that nodes and storages really have, and corrects the records."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

import structlog

from fairlead.agent.v1 import session_pb2, snapshots_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy.listings import Listing
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.backups.records import SnapshotRecords
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy, SnapshotKind, SnapshotRecord
from fairlead_controller.wiring.ports import SnapshotStorage
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.snapshots import Snapshot, parse_cluster_name

_log = structlog.get_logger(__name__)

LIST_TIMEOUT_SECONDS = 10.0
RESCAN_SECONDS = 3600.0
STORAGE_LOCATIONS = (CopyLocation.CONTROLLER, CopyLocation.S3)


class NodeScanner:
    """Lists the snapshots on nodes. An unknown snapshot on a control plane node of its cluster is adopted."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords) -> None:
        self._deps, self._records = deps, records
        self._scanned_at: dict[str, dict[str, float]] = {}
        self._interrupted: dict[str, SnapshotKind] = {}

    def get_scanned_ids(self, cluster: str) -> frozenset[str]:
        """Return the nodes on which the cluster's snapshots were listed recently."""
        now, times = self._deps.clock.now(), self._scanned_at.get(cluster, {})
        return frozenset(node_id for node_id, at in times.items() if abs(now - at) < RESCAN_SECONDS)

    def invalidate(self, cluster: str, node_id: str) -> None:
        """Request a new scan, because the node may have downloaded or deleted snapshots."""
        self._scanned_at.get(cluster, {}).pop(node_id, None)

    def expect(self, name: str, kind: SnapshotKind) -> None:
        """Remember the kind of a snapshot that a node may have created without reporting it."""
        self._interrupted[name] = kind

    async def scan(self, cluster: str, state: BackupState, node_id: str) -> list[str]:
        """Update the records from one node, and return the names of its snapshots, newest first.

        `state` must have been read before the call. Raises `FairleadError`.
        """
        instruction = session_pb2.Instruction(list_snapshots=snapshots_pb2.ListSnapshots())
        result = await self._deps.instructions.execute(node_id, instruction, LIST_TIMEOUT_SECONDS)
        place = state.get_node_copy(node_id)
        listed = {
            snapshot.name: SnapshotRecord(
                snapshot,
                cluster,
                self._interrupted.get(snapshot.name, SnapshotKind.MANUAL),
                place.node,
                lineage=state.lineage if snapshot.name in self._interrupted else "",
            )
            for snapshot in decode_snapshots(result)
            if parse_cluster_name(snapshot.name) == cluster
        }
        before = {record.name: record for record in (*state.records, *state.deleted)}
        # A running restore saves a snapshot first and records it later.
        can_adopt = node_id in state.control_plane_ids and not state.is_restoring
        await self._records.apply_listing(Listing(place, listed, before, can_adopt), cluster)
        self._scanned_at.setdefault(cluster, {})[node_id] = self._deps.clock.now()
        return list(listed)


class StorageScanner:
    """Lists the snapshots in the storages: at the start, when the S3 settings change, and every hour."""

    def __init__(
        self,
        deps: BackupDependencies,
        records: SnapshotRecords,
        background: BackgroundTasks,
        on_change: Callable[[str], None],
    ) -> None:
        self._deps, self._records, self._background, self._on_change = deps, records, background, on_change
        self._scanned: dict[CopyLocation, tuple[SnapshotStorage | None, float]] = {}
        self._running: dict[CopyLocation, asyncio.Task[None]] = {}
        self._last_errors: dict[CopyLocation, str] = {}

    def start_due_scans(self) -> None:
        """Scan each storage in the background, unless its last successful scan is recent."""
        for location in STORAGE_LOCATIONS:
            if location not in self._running:
                name = f"list snapshots in {location}"
                self._running[location] = self._background.start(self._scan_while_due(location), name)

    async def wait_for_controller_scan(self) -> None:
        """Wait for a running scan of the controller's disk. A restored database lists the copies of a lost disk."""
        if scan := self._running.get(CopyLocation.CONTROLLER):
            await asyncio.wait([scan], timeout=LIST_TIMEOUT_SECONDS)

    async def scan(self, location: CopyLocation) -> None:
        """Update the records from one storage, which is empty if it is not configured. Raises `FairleadError`."""
        before = await self._records.list_by_name()
        storage = (await self._deps.get_storages()).get(location)
        listed = index_valid_records(await storage.list_records() if storage else ())
        for cluster in sorted(await self._records.apply_listing(Listing(SnapshotCopy(location), listed, before))):
            self._on_change(cluster)
        self._scanned[location] = storage, self._deps.clock.now()

    async def _scan_while_due(self, location: CopyLocation) -> None:
        try:
            while await self._is_due(location):
                await self.scan(location)
                self._last_errors.pop(location, None)
        except FairleadError as error:
            if self._last_errors.get(location) != error.message:
                _log.warning("cannot list the stored snapshots", location=location.value, error=error.message)
            self._last_errors[location] = error.message
        finally:
            del self._running[location]

    async def _is_due(self, location: CopyLocation) -> bool:
        if location not in self._scanned:
            return True
        storage, at = self._scanned[location]
        is_replaced = storage is not (await self._deps.get_storages()).get(location)
        return is_replaced or abs(self._deps.clock.now() - at) >= RESCAN_SECONDS


def decode_snapshots(result: session_pb2.InstructionResult) -> list[Snapshot]:
    """Return the snapshots in an agent's response."""
    return [from_message(snapshot, Snapshot) for snapshot in result.snapshots.snapshots]


def index_valid_records(records: Iterable[SnapshotRecord]) -> dict[str, SnapshotRecord]:
    """Return the stored records by name, without those whose name belongs to another cluster."""
    return {record.name: record for record in records if record.cluster == parse_cluster_name(record.name)}
