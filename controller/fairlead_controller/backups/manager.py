"""The entry point to the etcd snapshots of all clusters."""

from __future__ import annotations

import asyncio
import operator
from collections.abc import AsyncIterator, Awaitable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.backups.controller_space import ControllerSpace
from fairlead_controller.backups.copies import SnapshotCopies
from fairlead_controller.backups.creation import SnapshotCreator
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.discovery import STORAGE_LOCATIONS, NodeScanner, StorageScanner
from fairlead_controller.backups.importing import SnapshotImporter, SnapshotUpload
from fairlead_controller.backups.loop import BackupLoop, LoopServices
from fairlead_controller.backups.members import require_cluster
from fairlead_controller.backups.policy.jobs import COPY_STEPS, Job, JobKind
from fairlead_controller.backups.policy.retention import count_permanent
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.backups.policy.upgrades import find_newest_snapshot
from fairlead_controller.backups.records import SnapshotRecords, build_not_found_error, describe_place
from fairlead_controller.backups.rehearsal import Rehearsal, Rehearser
from fairlead_controller.backups.replica_discovery import ReplicaScanner
from fairlead_controller.backups.status import BackupStatusReader
from fairlead_controller.backups.upgrade_worker import UpgradeServices, UpgradeWorker
from fairlead_controller.backups.verification import SnapshotResult, SnapshotVerifier
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.backups.snapshot import (
    BackupStatus,
    CopyLocation,
    SnapshotCopy,
    SnapshotKind,
    SnapshotRecord,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Invalid, Refused, Unreachable
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.protocol.verification import SnapshotComparison
from fairlead_wire.reasons import Reason

MIN_CHECK_SECONDS, MAX_CHECK_SECONDS = 10.0, 300.0
"""All clusters are checked after any event, within these intervals. The first wait also lets the agents reconnect."""
COPY_WAIT_SECONDS = 0.5
"""How long a request for a new snapshot waits for its copies. Slower copies continue in the background."""
UPGRADE_COPY_WAIT_SECONDS = 900.0
CLEANUP_WAIT_SECONDS = 10.0
SEARCH_TIMEOUT_SECONDS = 25.0


@dataclass(frozen=True)
class SnapshotList:
    """A cluster's snapshots, newest first, and the names of the nodes whose copies could not be listed."""

    records: tuple[SnapshotRecord, ...]
    unreachable_nodes: tuple[str, ...] = ()


class SnapshotManager:
    """Runs one backup loop per cluster, and the snapshot requests of users. Implements `ports.Backups`."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps, self._background = deps, BackgroundTasks(deps.supervisor)
        self._records = records = SnapshotRecords(deps)
        self._copies, self._node_scanner = SnapshotCopies(deps, records), NodeScanner(deps, records)
        self._storage_scanner = StorageScanner(deps, records, self._background, self._wake_loop)
        self._replica_scanner = ReplicaScanner(deps, records, self._background, self._wake_loop)
        self._space = ControllerSpace(deps, records, self._copies)
        self._creator = SnapshotCreator(deps, records, self._node_scanner)
        self._verifier = SnapshotVerifier(deps, records, self._copies, self._node_scanner, self._background)
        self._importer, self._status = SnapshotImporter(deps, records, self._copies), BackupStatusReader(deps)
        self._services = LoopServices(deps.clock, records, self._node_scanner, self._background, self._run_job)
        self._rehearser = Rehearser(deps, records, self._node_scanner)
        self._upgrade_worker = UpgradeWorker(
            deps, UpgradeServices(records, self._creator, self._rehearser, self._copy_off_node, self._background)
        )
        self._loops: dict[str, BackupLoop] = {}
        self._is_closed = False

    async def start(self) -> None:
        """Start the schedules and the work for running upgrades, and look for snapshots in the storages."""
        self._storage_scanner.start_due_scans()
        self._background.supervise("check backups", self._check_clusters_forever)
        self._background.supervise("check upgrades", self._upgrade_worker.run)
        self._background.supervise("measure the space for snapshots", self._space.measure_forever)

    async def close(self) -> None:
        """Stop all loops and their jobs."""
        self._is_closed = True
        await self._background.close()

    def wake(self, cluster: str) -> None:
        """Check the cluster's schedule, its copies and the storage settings now, and retry the failed jobs."""
        self._storage_scanner.start_due_scans()
        self._get_loop(cluster).retry_now()

    async def wait_until_idle(self, cluster: str, timeout_seconds: float) -> None:
        """Wait until each outstanding job of the cluster has completed or failed, or until the timeout."""
        await self._get_loop(cluster).wait_for_jobs(lambda _: True, timeout_seconds)

    async def get_status(self, cluster: Cluster) -> BackupStatus:
        """Return a cluster's snapshots, schedule and current failures, without contacting a node or S3."""
        status, loop = await self._status.read(cluster), self._loops.get(cluster.name)
        if loop is None or (state := loop.state) is None:
            return status
        return replace(
            status,
            failures=(*loop.failures, *self._space.check_retention(state)),
            controller_ids=state.controller_ids,
            has_other_server=len(state.nodes) > len(state.controller_ids),
            permanent_count=count_permanent(state),
        )

    async def find(self, name: str) -> SnapshotRecord:
        """Return a snapshot's record, and search the nodes and storages if there is none. Raises `Missing`."""
        if not (cluster := parse_cluster_name(name)):
            raise build_not_found_error(name)
        if record := await self._records.get(name):
            return record
        state = await self._records.read_state(cluster)
        node_ids = sorted(state.control_plane_ids & self._deps.sessions.get_connected_ids())
        errors = await _collect_errors(
            [
                *(self._node_scanner.scan(cluster, state, node_id) for node_id in node_ids),
                *map(self._storage_scanner.scan, STORAGE_LOCATIONS),
                self._replica_scanner.wait_for_due_scans(),
            ]
        )
        if (record := await self._records.get(name)) is None:
            error = next(filter(None, errors), "")
            raise build_not_found_error(name, f"Not all locations could be searched. {error}" if error else "")
        self._wake_loop(cluster)
        return record

    def read(self, record: SnapshotRecord) -> AsyncIterator[bytes]:
        """Yield a snapshot's content from an intact copy. Raises `FairleadError` if no copy can be read."""
        return self._copies.read(record)

    async def compare(
        self,
        record: SnapshotRecord,
        node_id: str,
        settings: Reconciliation | None = None,
        image_repositories: Sequence[str] = (),
    ) -> SnapshotComparison:
        """Start a snapshot in a temporary etcd on a control plane node, and compare it with that node's member."""
        return await self._verifier.compare(record, node_id, settings, image_repositories)

    async def list_snapshots(self, cluster: str) -> SnapshotList:
        """Update the records from the nodes, and return them. The cluster may have been deleted."""
        await asyncio.gather(
            self._storage_scanner.wait_for_controller_scan(), self._replica_scanner.wait_for_due_scans()
        )
        state = await self._records.read_state(cluster)
        if not state.records:
            require_cluster(cluster, state.cluster)
        # A request to a disconnected node waits for its agent, which is worth it only while no snapshot is recorded.
        candidate_ids = self._deps.sessions.get_connected_ids() if state.records else state.control_plane_ids
        node_ids = sorted(state.control_plane_ids & candidate_ids)
        errors = await _collect_errors(self._node_scanner.scan(cluster, state, node_id) for node_id in node_ids)
        listed_ids = {node_id for node_id, error in zip(node_ids, errors, strict=True) if not error}
        with_copies = {copy.node_id for record in state.records for copy in record.copies} & state.nodes.keys()
        unreachable_ids = (state.control_plane_ids | (with_copies - state.connected_ids)) - listed_ids
        unreachable = sorted(state.nodes[node_id].name for node_id in unreachable_ids)
        records = await self._deps.store.read(lambda repositories: repositories.snapshots.all(cluster))
        return SnapshotList(records, tuple(unreachable))

    async def create(self, cluster: str, kind: SnapshotKind, principal: str) -> SnapshotResult:
        """Create a snapshot now. The warnings name the storages to which it cannot be copied."""
        record = await self._creator.create(cluster, kind, principal)
        return await self._wait_for_copies(record, COPY_WAIT_SECONDS)

    async def import_snapshot(self, upload: SnapshotUpload, principal: str) -> SnapshotRecord:
        """Store an uploaded snapshot file on the controller, and start copying it to S3."""
        record = await self._importer.import_snapshot(upload, principal)
        self._wake_loop(record.cluster)
        return record

    async def verify(self, name: str, principal: str) -> SnapshotResult:
        """Check and repair a snapshot's copies, and test the snapshot. The record has the result."""
        result = await self._verifier.verify_with_copies(await self.find(name), principal)
        repaired = await self._wait_for_copies(result.record, CLEANUP_WAIT_SECONDS if result.warnings else 0.0)
        return replace(repaired, warnings=(*result.warnings, *repaired.warnings))

    async def rehearse(self, target: Cluster, name: str, principal: str) -> Rehearsal:
        """Rehearse a revision on a snapshot. Without `name`, use the newest snapshot, or create the first one."""
        await self._rehearser.list_capable_members(target.name)  # a refused request must not create a snapshot
        if name and parse_cluster_name(name) not in ("", target.name):
            raise Invalid(
                f"Snapshot {name} does not belong to cluster {target.name}.",
                f"Run `fairlead backup snapshot ls {target.name}` to list its snapshots.",
                reason=Reason.SNAPSHOT_INCOMPATIBLE,
            )
        record = await self.find(name) if name else find_newest_snapshot(await self._records.read_state(target.name))
        record = record or (await self.create(target.name, SnapshotKind.MANUAL, principal)).record
        return await self._rehearser.rehearse(target, record, principal)

    async def delete(self, name: str, principal: str) -> tuple[SnapshotCopy, ...]:
        """Delete a snapshot, and return the copies that will be deleted when their location becomes reachable."""
        await self.find(name)
        record = await self._records.delete(name, principal)
        await self._get_loop(record.cluster).wait_for_jobs(lambda job: job.snapshot == name, CLEANUP_WAIT_SECONDS)
        remaining = (await self._records.list_by_name(record.cluster)).get(name)
        return tuple(copy for copy in record.copies if remaining and copy in remaining.copies)

    async def _wait_for_copies(self, record: SnapshotRecord, timeout_seconds: float) -> SnapshotResult:
        loop, name = self._get_loop(record.cluster), record.name
        await loop.wait_for_jobs(lambda job: (job.kind, job.snapshot) == (JobKind.COPY, name), timeout_seconds)
        record = await self._records.get(name) or record
        missing = (
            () if record.is_damaged else sorted((await self._deps.get_storages()).keys() - record.off_node_locations)
        )
        failures = {failure.step: failure.message for failure in loop.failures}
        return SnapshotResult(
            record,
            tuple(
                f"The snapshot is not stored {describe_place(SnapshotCopy(location))} yet. {message}"
                for location in missing
                if (message := failures.get(COPY_STEPS[location]))
            ),
        )

    async def _copy_off_node(self, record: SnapshotRecord) -> None:
        """Wait until a snapshot is in a storage, if there is any, or else on two servers. Raises `FairleadError`."""
        loop, locations = self._get_loop(record.cluster), sorted(await self._deps.get_storages())
        loop.retry_now()
        for location in locations:
            job = Job(JobKind.COPY, record.name, SnapshotCopy(location))
            await loop.wait_for_jobs(partial(operator.eq, job), UPGRADE_COPY_WAIT_SECONDS)
            if (current := await self._records.get(record.name)) and current.off_node_locations:
                return
        if locations and not await self._wait_for_replica(record):
            reason = next((failure.message for failure in loop.failures if failure.step in COPY_STEPS.values()), "")
            message = f"Snapshot {record.name} could not be copied off node {record.node}."
            if reason:
                raise Unreachable(message, reason)
            raise Refused(message, f"Run `fairlead backup snapshot ls {record.cluster}` to check its copies.")

    async def _wait_for_replica(self, record: SnapshotRecord) -> bool:
        """Wait for the attempts to write a snapshot's replica, and return whether two servers store the snapshot."""
        await self._get_loop(record.cluster).wait_for_jobs(
            lambda job: job.snapshot == record.name and job.place.location is CopyLocation.REPLICA,
            UPGRADE_COPY_WAIT_SECONDS,
        )
        state = await self._records.read_state(record.cluster)
        return any(item.name == record.name and item.is_redundant(state.controller_ids) for item in state.records)

    def _wake_loop(self, cluster: str) -> None:
        self._get_loop(cluster).wake()

    def _get_loop(self, cluster: str) -> BackupLoop:
        """Return the cluster's loop, and start it if it is not running."""
        if cluster not in self._loops:
            self._loops[cluster] = BackupLoop(cluster, self._services)
            if not self._is_closed:
                self._background.supervise(f"back up cluster {cluster}", partial(self._run_loop, cluster))
        return self._loops[cluster]

    async def _run_loop(self, cluster: str) -> None:
        await self._loops[cluster].run()
        del self._loops[cluster]

    async def _run_job(self, cluster: str, state: BackupState, job: Job) -> None:
        records = {record.name: record for record in (*state.records, *state.deleted)}
        match job.kind:
            case JobKind.CREATE:
                await self._creator.create(cluster, SnapshotKind.SCHEDULED)
            case JobKind.COPY if job.place.location is CopyLocation.CONTROLLER:
                await self._space.store_copy(state, records[job.snapshot])
            case JobKind.COPY:
                await self._copies.replicate(job.snapshot, job.place)
            case JobKind.VERIFY:
                await self._verifier.verify(records[job.snapshot])
            case JobKind.DELETE:
                await self._copies.delete(records[job.snapshot], job.place)
            case JobKind.SCAN:
                await self._node_scanner.scan(cluster, state, job.place.node_id)

    async def _check_clusters_forever(self) -> None:
        """Wake all loops after events, which accompany every change to a spec, a node or a restore."""
        feed, version = self._deps.feed, -1
        while True:
            await asyncio.sleep(MIN_CHECK_SECONDS)
            with suppress(TimeoutError):
                async with asyncio.timeout(MAX_CHECK_SECONDS - MIN_CHECK_SECONDS):
                    await feed.wait_for_change("events", version)
            version = feed.get_version("events")
            self._storage_scanner.start_due_scans()
            await self._replica_scanner.start_due_scans()
            clusters = await self._deps.store.read(_list_cluster_names)
            for cluster in sorted(clusters | self._loops.keys()):
                self._wake_loop(cluster)


def _list_cluster_names(repositories: Repositories) -> set[str]:
    """Return the names of the clusters, including the deleted clusters that still have snapshots."""
    records = (*repositories.snapshots.all(), *repositories.snapshots.list_deleted())
    return {cluster.name for cluster in repositories.clusters.all()} | {record.cluster for record in records}


async def _collect_errors(searches: Iterable[Awaitable[object]]) -> list[str]:
    """Run searches concurrently with a deadline, and return the error message of each, or an empty string."""

    async def run_search(search: Awaitable[object]) -> str:
        try:
            await asyncio.wait_for(search, SEARCH_TIMEOUT_SECONDS)
        except FairleadError as error:
            return error.message
        except TimeoutError:
            return f"A storage did not respond within {SEARCH_TIMEOUT_SECONDS:.0f} s."
        return ""

    return await asyncio.gather(*map(run_search, searches))
