"""The interfaces through which snapshot management uses the rest of the controller."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field

from fairlead_controller.concurrency.background import create_supervisor
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.model.backups.snapshot import CopyLocation
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import (
    Clock,
    Instructions,
    Reconciler,
    Relays,
    ReplicaStorage,
    Sessions,
    SnapshotStorage,
    SnapshotStorages,
)
from fairlead_wire.util.supervisor import Supervisor


@dataclass(frozen=True)
class BackupDependencies:
    """The dependencies of snapshot management. Without `storages`, snapshots stay on the nodes."""

    store: Store
    feed: ChangeFeed
    clock: Clock
    sessions: Sessions
    instructions: Instructions
    relays: Relays
    reconciler: Reconciler
    storages: SnapshotStorages | None = None
    supervisor: Supervisor = field(default_factory=create_supervisor)
    get_recovering_images: Callable[[], Set[str]] = frozenset
    """Returns the references of the images that the fleet's registry is recovering from the nodes."""

    async def get_storages(self) -> Mapping[CopyLocation, SnapshotStorage]:
        """Return the storages for copies off the nodes."""
        return await self.storages.get_all() if self.storages else {}

    async def open_replicas(self, node_id: str) -> ReplicaStorage | None:
        """Return the storage for replicas on a node, if there is one."""
        return await self.storages.open_replicas(node_id, self.instructions) if self.storages else None

    async def read_other_writer_time(self, lineage: str) -> float:
        """Return the Unix time at which a controller of another lineage last uploaded a backup to S3, or 0."""
        return await self.storages.read_other_writer_time(lineage) if self.storages else 0.0
