"""The labels and taints that a Kubernetes Node gets from its pool and its zone."""

from __future__ import annotations

from fairlead_controller.model.cluster_spec import ClusterConfig, Taint
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.labels import is_valid_label
from fairlead_controller.model.node import Node

FLEET_ZONE_LABEL = "zone"
ZONE_LABEL = "topology.kubernetes.io/zone"
POOL_LABEL = "fairlead.dev/pool"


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
