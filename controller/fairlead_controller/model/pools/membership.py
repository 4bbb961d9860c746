"""Derives a worker's node pool from its fleet labels. Control plane nodes are never in a pool."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_spec import DEFAULT_MAX_UNAVAILABLE, ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Claim, Node, NodeRole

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


def is_dedicated_pool(config: ClusterConfig, pool_name: str) -> bool:
    """Return whether a pool's taints keep pods without a toleration off its nodes."""
    return pool_name in config.pools and config.pools[pool_name].is_dedicated
