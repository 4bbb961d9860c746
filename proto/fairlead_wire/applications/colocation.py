"""Finds the workloads whose replicas all run on one node, although another node could run them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from fairlead_wire.applications.objects import ClusterObjects, Pod, WorkloadKey

SETTLE_SECONDS = 300
"""The pods must have been ready for this long, so that a rollout or a drain has ended."""
_REVISION_LABELS = ("pod-template-hash", "controller-revision-hash")


def list_single_node_workloads(objects: ClusterObjects, now: float) -> dict[WorkloadKey, Pod]:
    """Return one pod of each settled workload that has several movable replicas, all on one node."""
    pods: dict[WorkloadKey, list[Pod]] = defaultdict(list)
    for pod in objects.pods:
        if pod.workload:
            pods[pod.workload].append(pod)
    return {
        key: pods[key][0]
        for key, controller in objects.controllers.items()
        if len(pods[key]) == controller.replicas > 1 and _are_settled_on_one_node(pods[key], now)
    }


def _are_settled_on_one_node(pods: Sequence[Pod], now: float) -> bool:
    variants = {(pod.node, *map(pod.labels.get, _REVISION_LABELS)) for pod in pods}
    is_settled = all(pod.trouble is None and pod.ready_at + SETTLE_SECONDS <= now for pod in pods)
    return len(variants) == 1 and is_settled and pods[0].placement is not None


def find_colocated_workloads(objects: ClusterObjects, now: float) -> set[WorkloadKey]:
    """Return the workloads on one node that another node could run. A cordon means maintenance, which excuses all."""
    if not objects.nodes or any(node.is_cordoned for node in objects.nodes.values()):
        return set()
    ready = [node for node in objects.nodes.values() if objects.are_nodes_ready[node.name]]
    return {
        key
        for key, pod in list_single_node_workloads(objects, now).items()
        if any(node.name != pod.node and pod.placement and pod.placement.allows(node) for node in ready)
    }
