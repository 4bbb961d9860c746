"""The entry point to the etcd snapshots of all clusters."""

from __future__ import annotations

from collections.abc import AsyncIterator

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.snapshot import BackupStatus, SnapshotRecord
from fairlead_wire.errors import Missing
from fairlead_wire.protocol.verification import SnapshotComparison
from fairlead_wire.reasons import Reason


class SnapshotManager:
    """Implements `ports.Backups`."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps = deps

    async def start(self) -> None:
        """Start the backup schedule."""

    async def close(self) -> None:
        """Stop the backup schedule."""

    async def get_status(self, cluster: Cluster) -> BackupStatus:
        return BackupStatus(await self._deps.store.read(lambda repositories: repositories.snapshots.all(cluster.name)))

    async def find(self, name: str) -> SnapshotRecord:
        if record := await self._deps.store.read(lambda repositories: repositories.snapshots.get(name)):
            return record
        raise Missing(f"Snapshot {name!r} not found.", reason=Reason.SNAPSHOT_NOT_FOUND)

    def read(self, record: SnapshotRecord) -> AsyncIterator[bytes]:
        raise NotImplementedError

    async def compare(self, record: SnapshotRecord, node_id: str) -> SnapshotComparison:
        return SnapshotComparison()

    def wake(self, cluster: str) -> None:
        """Check the cluster's schedule and copies now."""
