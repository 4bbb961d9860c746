"""Lists the volume copies on the fleet's nodes, and keeps one catalog for each of these *holders*.

The records are stored beside the copies, so a restored or replaced controller finds them all. Only this controller
writes there, because agents follow one controller. A scan is therefore needed only to notice a node's free space, its
return, or the loss of its files.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.storages import NodeBucket
from fairlead_controller.model.backups.volumes import CopyHolder, VolumeRepository
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_controller.model.node import Node
from fairlead_controller.plan.placement.nodes import list_placed_ids
from fairlead_controller.volumes.cluster.disks import MAX_CONCURRENT_NODES
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.wiring.ports import Instructions
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

OpenNodeBucket = Callable[[Node, Instructions], Awaitable[NodeBucket]]
SCAN_SECONDS = 300.0
RETRY_SECONDS = 20.0
PATIENCE_SECONDS = 900.0
"""How long copies wait for their holder, as during its reboot, before they move to another node."""
FIRST_SCAN_SECONDS = 120.0
"""The same for a node that may have no copies, because this controller has never listed it."""
MAX_CLUSTERS = 100
_CLUSTER_NAME = re.compile(r"[a-z0-9][-a-z0-9]{0,62}")


@dataclass
class _Holder:
    """What is known about one node. `catalog` is None until the first contact."""

    node: Node
    catalog: VolumeCatalog | None = None
    room_bytes: int | None = None
    error: str = ""
    failing_since: float = 0.0
    scanned_at: float = -inf
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def list_records(self) -> list[VolumeRepository]:
        records = self.catalog.list_all_cached() if self.catalog else ()
        return [record for record in records if record.holder == self.node.name]

    def record_failure(self, error: str, now: float) -> None:
        self.failing_since = self.failing_since if self.error else now
        self.error = error


class CopyHolders:
    """The nodes that can store volume copies. Without `open_bucket`, there are none."""

    def __init__(self, deps: BackupDependencies, open_bucket: OpenNodeBucket | None) -> None:
        self._deps = deps
        self._open_bucket = open_bucket
        self._holders: dict[str, _Holder] = {}
        """By node ID, because a new server can get the name of a lost one."""

    def list_repositories(self, cluster: str = "") -> tuple[VolumeRepository, ...]:
        """Return the last known repositories of a cluster or of the fleet, also those on unreachable nodes."""
        records = (record for holder in self._holders.values() for record in holder.list_records())
        return tuple(record for record in records if cluster in ("", record.cluster))

    def list_nodes(self) -> list[Node]:
        """Return the nodes that are known to store copies."""
        return [holder.node for holder in self._holders.values() if holder.list_records()]

    def list_available_catalogs(self) -> list[VolumeCatalog]:
        """Return the catalogs of the nodes whose last scan has succeeded."""
        return [holder.catalog for holder in self._holders.values() if holder.catalog and not holder.error]

    def describe(self, state: ClusterState) -> tuple[CopyHolder, ...]:
        """Return a cluster's members, the free nodes, and any other node that has copies of the cluster's volumes."""
        placed_ids = list_placed_ids(state.cluster, state.fleet)
        clusters = {claim.node_id: claim.cluster for claim in state.fleet.claims}
        now = self._deps.clock.now()
        described = []
        for node_id, holder in self._holders.items():
            is_member = clusters.get(node_id) == state.cluster.name
            has_copies = any(record.cluster == state.cluster.name for record in holder.list_records())
            if is_member or has_copies or node_id not in clusters:
                patience = FIRST_SCAN_SECONDS if holder.room_bytes is None else PATIENCE_SECONDS
                described.append(
                    CopyHolder(
                        holder.node.name,
                        holder.room_bytes or 0,
                        holder.error,
                        is_member=is_member,
                        is_eligible=node_id in placed_ids if is_member else node_id not in clusters,
                        is_stable=not holder.node.get_label(AUTOSCALED_LABEL),
                        enrolled_at=holder.node.enrolled_at,
                        was_listed=holder.room_bytes is not None,
                        is_lost=bool(holder.error) and abs(now - holder.failing_since) >= patience,
                    )
                )
        return tuple(described)

    async def scan(self, max_age: float = SCAN_SECONDS) -> None:
        """List the nodes whose last scan is older than `max_age`. A failure is only recorded."""
        if self._open_bucket is None:
            return
        nodes = await self._deps.store.read(lambda stored: stored.nodes.all())
        capable = [node for node in nodes if Capability.REPOSITORIES in node.facts.capabilities and not node.revoked]
        self._holders = {node.id: self._holders.get(node.id) or _Holder(node) for node in capable}
        reachable = self._deps.sessions.get_reachable_ids()
        slots = asyncio.Semaphore(MAX_CONCURRENT_NODES)

        async def scan_if_due(holder: _Holder) -> None:
            limit = RETRY_SECONDS if holder.error else max_age
            async with slots, holder.lock:
                if not 0 <= self._deps.clock.now() - holder.scanned_at < limit:
                    await self._scan_holder(holder)

        for node in capable:
            holder = self._holders[node.id]
            holder.node = node
            if node.id not in reachable:
                holder.record_failure(f"Node {node.name} is unreachable.", self._deps.clock.now())
                holder.scanned_at = -inf
        await asyncio.gather(*(scan_if_due(self._holders[node.id]) for node in capable if node.id in reachable))

    async def _scan_holder(self, holder: _Holder) -> None:
        assert self._open_bucket is not None
        bucket = await self._open_bucket(holder.node, self._deps.instructions)
        catalog = holder.catalog = holder.catalog or VolumeCatalog(bucket)
        catalog.bucket = bucket  # The node's reserve follows the spec.
        try:
            room_bytes = await bucket.files.measure_room()
            listed = filter(_CLUSTER_NAME.fullmatch, (await bucket.files.list_directories("volumes"))[:MAX_CLUSTERS])
            for cluster in sorted({*listed, *(record.cluster for record in catalog.list_all_cached())}):
                await catalog.scan(cluster, self._deps.clock.now())
            holder.room_bytes, holder.error = room_bytes, ""
        except FairleadError as error:
            holder.record_failure(error.message, self._deps.clock.now())
        holder.scanned_at = self._deps.clock.now()

    async def require_catalog(self, name: str) -> VolumeCatalog:
        """Return the catalog of a node. Raises `FairleadError` if it is not available."""
        await self.scan(inf)
        holder = next((item for item in self._holders.values() if item.node.name == name), None)
        if holder is None:
            raise Refused(
                f"Node {name} cannot store volume copies. It has left the fleet, or its agent is too old.",
                "Run `fairlead node ls`.",
                reason=Reason.STORAGE_FAILED,
            )
        if holder.catalog is None or holder.error:
            raise Unreachable(holder.error or f"Node {name} is unreachable.", reason=Reason.NODE_AWAY)
        return holder.catalog
