"""The disk space that snapshots, backups, volume copies and images leave free, so that a kubelet evicts no pods."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead.agent.v1 import volumes_pb2
from fairlead_controller.fleet_state.copy_holders import find_own_node
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.pools import find_pool_name
from fairlead_controller.plan.desired.eviction import (
    EvictionThresholds,
    compute_threshold_bytes,
    find_eviction_thresholds,
    has_bounded_reserve,
)
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.disk_margin import MIN_MARGIN_BYTES, compute_margin_bytes
from fairlead_wire.protocol.inspection import CONTAINERD_DIRECTORY, KUBELET_DIRECTORY

_LARGEST_DISK_BYTES = 1 << 60


@dataclass(frozen=True)
class DiskReserve:
    """The reserve of one server. `thresholds` is None if the server runs no kubelet."""

    thresholds: EvictionThresholds | None = None

    def compute_threshold_bytes(self, total_bytes: int) -> int:
        """Return the free space below which the kubelet evicts pods. Most servers have one disk for both signals."""
        if self.thresholds is None:
            return 0
        thresholds = self.thresholds.fit_disk(total_bytes)
        signals = (thresholds.nodefs, thresholds.imagefs)
        return max(compute_threshold_bytes(threshold, total_bytes) for threshold in signals)

    def compute_bytes(self, total_bytes: int) -> int:
        """Return the space to leave free on a disk: the threshold, and a margin for the database and the pods."""
        if self.thresholds is None:
            return MIN_MARGIN_BYTES
        return self.compute_threshold_bytes(total_bytes) + compute_margin_bytes(total_bytes)


def read_controller_reserve(repositories: Repositories) -> DiskReserve:
    """Return the reserve of the controller's server."""
    node = find_own_node(repositories)
    return read_node_reserve(repositories, node) if node else DiskReserve()


def read_node_reserve(repositories: Repositories, node: Node) -> DiskReserve:
    """Return the reserve of a node, according to its cluster's spec."""
    claim = next((claim for claim in repositories.claims.all() if claim.node_id == node.id), None)
    cluster = repositories.clusters.get(claim.cluster) if claim else None
    if claim is None or cluster is None:
        return DiskReserve()
    return DiskReserve(find_node_thresholds(cluster, node, claim.role))


def find_node_thresholds(cluster: Cluster, node: Node, role: NodeRole) -> EvictionThresholds:
    """Return the eviction thresholds of a cluster's node."""
    config = cluster.spec.spec
    is_bounded = has_bounded_reserve(cluster.edition, node)
    return find_eviction_thresholds(config, find_pool_name(config, node, role), is_bounded)


def list_eviction_thresholds(state: ClusterState, node: Node) -> list[volumes_pb2.EvictionThreshold]:
    """Return the thresholds of a cluster's node for its agent, which knows the disks and adds the margin."""
    role = next(claim.role for claim in state.fleet.claims if claim.node_id == node.id)
    facts = node.facts
    thresholds = find_node_thresholds(state.cluster, node, role)
    return [
        _build_threshold(KUBELET_DIRECTORY, thresholds.fit_disk(facts.kubelet_disk_gib << 30).nodefs),
        _build_threshold(facts.docker_root, thresholds.fit_disk(facts.docker_disk_gib << 30).imagefs),
        _build_threshold(CONTAINERD_DIRECTORY, thresholds.fit_disk(facts.containerd_disk_gib << 30).imagefs),
    ]


def _build_threshold(path: str, threshold: str) -> volumes_pb2.EvictionThreshold:
    size = compute_threshold_bytes(threshold, _LARGEST_DISK_BYTES)
    if threshold.endswith("%"):
        return volumes_pb2.EvictionThreshold(path=path, free_fraction=size / _LARGEST_DISK_BYTES)
    return volumes_pb2.EvictionThreshold(path=path, free_bytes=size)


async def get_default_reserve() -> DiskReserve:
    """Return the reserve of a disk that no kubelet uses."""
    return DiskReserve()
