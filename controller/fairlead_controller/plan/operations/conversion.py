"""Converts nodes to the pod runtime of their pool.

A conversion starts whenever a node has another runtime and no other operation is in progress. It therefore also follows
a node's move to another pool, and an upgrade whose spec changes the runtime too.
"""

from __future__ import annotations

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan import catalog
from fairlead_controller.plan.rolling_tables import CONVERT
from fairlead_controller.plan.rollout.node_diff import ClusterDiff, NodeDiff, compute_cluster_diff
from fairlead_controller.plan.rollout.prefetch import describe_image_waits
from fairlead_wire.protocol.facts import Capability


def find_due_conversion(state: ClusterState, now: float) -> RollingOperation | None:
    """Return the conversion to start in a cluster that has no rolling operation, or None if no node needs one."""
    if state.fleet.unconfirmed or not any(node.has_old_runtime for node in compute_cluster_diff(state).staying):
        return None
    return RollingOperation(f"conversion-{now:.0f}", RollingKind.CONVERSION, CONVERT.name, now, now)


def find_conversion_blocker(state: ClusterState, node: NodeDiff) -> str:
    """Return why a node's new runtime could not start after the old one is removed, or an empty string."""
    if node.desired.find_task(catalog.CONTAINERD) and Capability.CONTAINERD not in node.node.facts.capabilities:
        return f"waiting for an agent that supports containerd on {node.node.name}"
    return describe_image_waits(state, ClusterDiff((node,), ())).get(node.node.id, "")
