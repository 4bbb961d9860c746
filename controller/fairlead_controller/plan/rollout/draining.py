"""Tracks the drain of nodes that leave a running cluster, so that their pods move before anything is removed.

Every control plane node gets a drain request among its objects, and one report of success is enough. An unreachable
node is not waited for here, because nothing is removed from it anyway.
"""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.observations import get_object_status
from fairlead_controller.plan.rollout.node_diff import ClusterDiff, NodeRemoval


@dataclass(frozen=True)
class PendingDrain:
    """A leaving node that still has pods. `blocker` is the reported reason without a final period, or empty."""

    node: Node
    blocker: str = ""

    @property
    def wait_message(self) -> str:
        """The message that explains what the node's removal waits for."""
        return f"waiting for {self.node.name} to be drained" + (f": {self.blocker}" if self.blocker else "")

    @property
    def timeout_message(self) -> str:
        """The error message for a drain that has exceeded its timeout."""
        name, blocker = self.node.name, self.blocker or "eviction has not started yet"
        return (
            f"{name} still has pods after draining for {self.node.drain_seconds} s: {blocker}. The node removal "
            f"continues once the pods are gone. To stop the pods without eviction, run `fairlead node remove {name} "
            "--no-drain`"
        )


def list_pending_drains(state: ClusterState, cluster_diff: ClusterDiff) -> tuple[PendingDrain, ...]:
    """Return the unfinished drains of the reachable nodes that leave the cluster."""
    if state.cluster.phase is ClusterPhase.DELETING:
        return ()
    candidates = (
        find_pending_drain(state, cluster_diff, removal)
        for removal in cluster_diff.leaving
        if removal.node.id in state.fleet.reachable
    )
    return tuple(drain for drain in candidates if drain is not None)


def find_pending_drain(state: ClusterState, cluster_diff: ClusterDiff, removal: NodeRemoval) -> PendingDrain | None:
    """Return a node's unfinished drain, or None if no drain is requested or its kubelet is already being removed."""
    return check_drain(state, cluster_diff, removal.node) if removal.current.find_task(KUBELET) else None


def check_drain(state: ClusterState, cluster_diff: ClusterDiff, node: Node) -> PendingDrain | None:
    """Return a node's unfinished drain, or None if it has no pods left or no drain is requested."""
    requests = cluster_diff.drain_requests.get(node.name, ())
    statuses = [get_object_status(state.get_observations(drainer.node.id), spec) for drainer, spec in requests]
    if not statuses or any(status.is_settled for status in statuses):
        return None
    return PendingDrain(node, next((status.message for status in statuses if status.message), "").rstrip("."))
