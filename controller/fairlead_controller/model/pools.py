"""Decides which pool a node belongs to, and which labels and taints its Node has."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.labels import is_valid_label
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.model.spec_sections.nodes import DEFAULT_MAX_UNAVAILABLE, RuntimeName, Taint

FLEET_ZONE_LABEL = "zone"
ZONE_LABEL = "topology.kubernetes.io/zone"
POOL_LABEL = "fairlead.dev/pool"

DEFAULT_POOL = ""
"""The name of the pool that `spec.workers` selects."""


def list_matching_pools(config: ClusterConfig, node: Node) -> list[str]:
    """Return the names of the pools whose `match` labels a node has, with the most specific pool first.

    Ties are sorted by name, because the order of a map is not part of a revision.
    """
    matching = (name for name, pool in config.pools.items() if all(item in node.labels for item in pool.match.items()))
    return sorted(matching, key=lambda name: (-len(config.pools[name].match), name))


def find_pool_name(config: ClusterConfig, node: Node, role: NodeRole = NodeRole.WORKER) -> str:
    """Return the name of a node's pool, or `DEFAULT_POOL` for a control plane node or a worker that matches none."""
    if not config.pools or role is NodeRole.CONTROL_PLANE:
        return DEFAULT_POOL
    return next(iter(list_matching_pools(config, node)), DEFAULT_POOL)


def find_claimed_pool(node: Node, claim: Claim | None, clusters: Mapping[str, Cluster]) -> str:
    """Return the name of a node's pool in its current cluster, or `DEFAULT_POOL` if the node is in no cluster."""
    if claim is None or claim.cluster not in clusters:
        return DEFAULT_POOL
    return find_pool_name(clusters[claim.cluster].spec.spec, node, claim.role)


def get_max_unavailable(config: ClusterConfig, pool_name: str) -> str:
    """Return a pool's `maxUnavailable` setting, such as "2" or "10%"."""
    pool = config.pools.get(pool_name, config.workers)
    return pool.max_unavailable if pool is not None else DEFAULT_MAX_UNAVAILABLE


def count_max_unavailable(config: ClusterConfig, pool_name: str, workers: int) -> int:
    """Return how many of a pool's `workers` may be unavailable at once, at least one."""
    setting = get_max_unavailable(config, pool_name)
    count = int(setting.removesuffix("%")) * workers // 100 if setting.endswith("%") else int(setting)
    return max(1, count)


def list_workload_members(config: ClusterConfig, members: Iterable[tuple[Claim, Node]]) -> list[tuple[Claim, Node]]:
    """Return the staying members of a cluster that the spec lets run ordinary pods."""
    staying = [
        (claim, node)
        for claim, node in members
        if not node.leaves and not is_dedicated_pool(config, find_pool_name(config, node, claim.role))
    ]
    workers = [(claim, node) for claim, node in staying if claim.role is NodeRole.WORKER]
    schedulable = config.control_plane.schedulable
    if schedulable == "auto":
        schedulable = not workers
    return staying if schedulable else workers


def is_dedicated_pool(config: ClusterConfig, pool_name: str) -> bool:
    """Return whether a pool's taints keep pods without a toleration off its nodes."""
    return pool_name in config.pools and config.pools[pool_name].is_dedicated


def find_zone(node: Node, edition: Edition) -> str:
    """Return the value of `ZONE_LABEL` on a node's Kubernetes Node, or "" if Fairlead does not set the label."""
    zone = node.get_label(FLEET_ZONE_LABEL) if edition >= Edition.NODE_POOLS else ""
    return zone if zone and is_valid_label(ZONE_LABEL, zone) else ""


def build_node_labels(config: ClusterConfig, pool_name: str, zone: str) -> dict[str, str]:
    """Return the Kubernetes labels of a node in this pool and zone."""
    labels = {**config.pools[pool_name].labels, POOL_LABEL: pool_name} if pool_name in config.pools else {}
    return {**labels, ZONE_LABEL: zone} if zone else labels


def get_pool_taints(config: ClusterConfig, pool_name: str) -> tuple[Taint, ...]:
    """Return the taints of a pool's nodes. The default pool has none."""
    return config.pools[pool_name].taints if pool_name in config.pools else ()


def get_pool_runtime(config: ClusterConfig, pool_name: str) -> RuntimeName:
    """Return the pod runtime that the spec selects for a pool's nodes."""
    return (pool.runtime if (pool := config.pools.get(pool_name)) else None) or config.runtime


def list_runtimes(config: ClusterConfig) -> frozenset[RuntimeName]:
    """Return the pod runtimes that a spec uses."""
    return frozenset(get_pool_runtime(config, name) for name in (DEFAULT_POOL, *config.pools))
