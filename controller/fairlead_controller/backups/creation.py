"""Creates etcd snapshots on control plane nodes and records them."""

from __future__ import annotations

from dataclasses import astuple
from functools import partial

from fairlead.agent.v1 import session_pb2, snapshots_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.discovery import NodeScanner, decode_snapshots
from fairlead_controller.backups.members import (
    NODES_HINT,
    list_connected_members,
    require_disk_space,
    require_running_cluster,
    run_with_failover,
)
from fairlead_controller.backups.policy.retention import count_files_to_keep
from fairlead_controller.backups.policy.state import build_node_copy
from fairlead_controller.backups.records import SYSTEM, SnapshotRecords
from fairlead_controller.backups.secret_keys import read_trusted_ids
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Node
from fairlead_controller.plan.operations.restore.restore_versions import get_data_version
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.snapshots import RETAINED_SNAPSHOTS, Snapshot
from fairlead_wire.reasons import Reason

# An etcd database is at most 8 GiB, which takes minutes to write on a slow disk.
CREATE_TIMEOUT_SECONDS = 600.0


class NotReadyError(Exception):
    """A scheduled snapshot must wait for a running operation to start etcd. This is not a failure."""


class SnapshotCreator:
    """Creates a snapshot on one etcd member, with failover to the others."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords, scanner: NodeScanner) -> None:
        self._deps, self._records, self._scanner = deps, records, scanner

    async def create(self, cluster_name: str, kind: SnapshotKind, principal: str = SYSTEM) -> SnapshotRecord:
        """Create and record a snapshot. Raises `FairleadError`, or `NotReadyError` for a scheduled snapshot.

        An unhealthy member may have outdated data, so only a user's request falls back to one. The controller's own
        node is avoided, so that the file and the controller's copy are on two servers.
        """
        state = await self._records.read_state(cluster_name)
        cluster = require_running_cluster(cluster_name, state)
        members = await list_connected_members(self._deps, cluster)
        members.sort(
            key=lambda member: (
                not member.is_healthy,
                not _can_delete(member.node),
                member.node.id in state.controller_ids,
            )
        )
        is_automatic = kind in (SnapshotKind.SCHEDULED, SnapshotKind.PRE_UPGRADE)
        if is_automatic and not (members := [member for member in members if member.is_healthy]):
            raise await self._explain_no_healthy_member(cluster_name, kind)

        async def create_on(node: Node) -> SnapshotRecord:
            if is_automatic:
                require_disk_space(state, node, state.snapshot_bytes)
            return await self._create_on(node, cluster, kind, principal, state.lineage)

        return await run_with_failover(cluster_name, members, create_on)

    async def _explain_no_healthy_member(self, cluster: str, kind: SnapshotKind) -> Exception:
        running = await self._deps.store.read(lambda repositories: repositories.operations.list_running(cluster))
        if running and kind is SnapshotKind.SCHEDULED:
            return NotReadyError()
        return Unreachable(
            f"Cluster {cluster} has no connected control plane node with a healthy etcd member.",
            f"Run `fairlead why {cluster}` to find the cause.",
            reason=Reason.NODE_AWAY,
        )

    async def _create_on(
        self, node: Node, cluster: Cluster, kind: SnapshotKind, principal: str, lineage: str
    ) -> SnapshotRecord:
        """Create a snapshot on one node. Each attempt has its own name, because a failed one may still complete."""
        keep = RETAINED_SNAPSHOTS if _can_delete(node) else await self._count_files_to_keep(node, cluster.name)
        name = await self._records.reserve_name(cluster.name)
        read_key_ids = partial(self._deps.store.read, partial(read_trusted_ids, cluster=cluster.name))
        try:
            # A rotation can add or drop a key while the snapshot is being written.
            earlier_ids = await read_key_ids()
            snapshot = await self._request_snapshot(
                node, snapshots_pb2.CreateSnapshot(name=name, keep=keep, keep_all=True)
            )
            revision, version = astuple(get_data_version(cluster))
            key_ids, copies = tuple(dict.fromkeys((*earlier_ids, *await read_key_ids()))), (build_node_copy(node),)
            record = SnapshotRecord(
                snapshot,
                cluster.name,
                kind,
                node.name,
                revision,
                version,
                copies,
                secret_key_ids=key_ids,
                lineage=lineage,
            )
            message = f"Created {kind} etcd snapshot {name} on {node.name} at etcd revision {snapshot.revision}."
            await self._records.add(
                record, Event("snapshot-created", message, cluster.name, node.name, principal=principal)
            )
        except Unreachable:
            self._scanner.expect(name, kind)
            raise
        finally:
            self._records.free_name(name)
            self._scanner.invalidate(cluster.name, node.id)
        return record

    async def _request_snapshot(self, node: Node, request: snapshots_pb2.CreateSnapshot) -> Snapshot:
        instruction = session_pb2.Instruction(create_snapshot=request)
        snapshots = decode_snapshots(
            await self._deps.instructions.execute(node.id, instruction, CREATE_TIMEOUT_SECONDS)
        )
        if [snapshot.name for snapshot in snapshots] != [request.name]:
            raise Refused(f"The agent did not report the new snapshot {request.name}.", NODES_HINT)
        return snapshots[0]

    async def _count_files_to_keep(self, node: Node, cluster: str) -> int:
        """Return the limit for an older agent, which ignores `keep_all` and deletes its oldest snapshots."""
        state = await self._records.read_state(cluster)
        if node.id not in state.nodes:
            raise Unreachable("The node was removed from the fleet.", NODES_HINT, reason=Reason.NODE_AWAY)
        return count_files_to_keep(state, await self._scanner.scan(cluster, state, node.id))


def _can_delete(node: Node) -> bool:
    return Capability.SNAPSHOT_DELETION in node.facts.capabilities
