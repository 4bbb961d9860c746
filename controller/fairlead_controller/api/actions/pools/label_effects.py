"""Describes the consequences of changing a node's fleet labels."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.api.actions.forget_node import NodeMembership
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.impact import pools
from fairlead_controller.plan.placement.relabeling import PlacementChange, Position


def describe_label_effects(
    membership: NodeMembership, relabeled: Node, changes: tuple[PlacementChange, ...]
) -> Iterator[str]:
    """Yield a message for each placement change, and for the changes to the labeled node's Kubernetes Node."""
    for change in changes:
        yield from _describe_change(change)
    cluster = membership.cluster
    own = next((item for item in changes if item.node.id == relabeled.id and item.cluster == cluster), None)
    if cluster is None or not membership.is_cluster_active or (own is not None and own.new is None):
        return
    old = pools.build_node_metadata(cluster, membership.node, membership.role)
    new = pools.build_node_metadata(cluster, relabeled, own.new.role if own and own.new else membership.role)
    if text := pools.describe_metadata_change(old, new):
        yield f"Kubernetes Node {relabeled.name}: {text}."
    yield from pools.describe_evictions([relabeled.name], old, new)


def _describe_change(change: PlacementChange) -> Iterator[str]:
    name, cluster, old, new = change.node.name, change.cluster, change.old, change.new
    if new is None:
        yield (
            f"{name} will be drained and will leave cluster {cluster.name}. Fairlead's components will be removed "
            "from the server. The node stays in the fleet."
        )
        return
    if old is None:
        yield f"{name} will join cluster {cluster.name} as {_describe_position(new)}."
    elif old.role is not new.role:
        yield f"{name} will become {_describe_position(new)} of cluster {cluster.name}."
    else:
        config = cluster.spec.spec
        restarts = merge_kubelet_options(config, old.pool) != merge_kubelet_options(config, new.pool)
        yield (
            f"{name} will move from {pools.format_pool(old.pool)} to {pools.format_pool(new.pool)} of cluster "
            f"{cluster.name}.{' Its kubelet will restart with different settings.' if restarts else ''}"
        )
    if new.role is NodeRole.WORKER:
        yield from pools.describe_overlap(cluster, [change.node])


def _describe_position(position: Position) -> str:
    if position.role is NodeRole.CONTROL_PLANE:
        return "a control plane node"
    return f"a worker in {pools.format_pool(position.pool)}"
