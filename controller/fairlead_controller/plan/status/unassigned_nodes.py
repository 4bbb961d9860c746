"""Explains why a node is in no cluster."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.node import Node
from fairlead_controller.model.pools import find_pool_name
from fairlead_controller.plan.placement.nodes import matches_labels
from fairlead_controller.plan.status.checks import FREE_NODE_UNREACHABLE
from fairlead_controller.plan.status.node_concerns import UNREACHABLE_REMEDY


def explain_unassigned_node(
    node: Node, clusters: Iterable[Cluster], is_reachable: bool, last_seen: float
) -> Explanation:
    """Return an explanation of why a node is in no cluster. `last_seen` is a Unix time."""
    if not is_reachable:
        fact = Fact(f"{node.name} is unreachable", last_seen, True, (node.name,))
        return Explanation("", (fact,), UNREACHABLE_REMEDY, code=FREE_NODE_UNREACHABLE)
    target_cluster = next((cluster for cluster in clusters if cluster.name == node.wanted_cluster), None)
    reason, remedy = _find_reason_and_remedy(node, target_cluster)
    unassigned_fact = Fact(
        f"{node.name} is not in any cluster, so Fairlead runs no components on it", node.enrolled_at, True, (node.name,)
    )
    return Explanation("", (unassigned_fact, Fact(reason, nodes=(node.name,))), remedy, well=True)


def _find_reason_and_remedy(node: Node, target_cluster: Cluster | None) -> tuple[str, str]:
    """Return why no cluster has selected a node, and how to change that.

    `target_cluster` is the cluster that the node's join token named.
    """
    if not node.wanted_cluster:
        return (
            "its join token did not specify a cluster, and no cluster spec selects its labels",
            "To add the node to a cluster, select its labels with `workers.match` or a pool in the cluster spec, or "
            "change its labels with `fairlead node label`.",
        )
    if target_cluster is None:
        reason = f"its join token was for cluster {node.wanted_cluster}, which does not exist"
        return reason, "Run `fairlead apply -f cluster.yaml` to create the cluster."
    workers = target_cluster.spec.spec.workers
    spec_name = f"the spec of cluster {target_cluster.name}"
    is_in_pool = bool(find_pool_name(target_cluster.spec.spec, node))
    if workers is None and not is_in_pool:
        return f"{spec_name} has no `workers` section", "Add `workers: {}` to the spec, then run `fairlead apply`."
    if workers is not None and not is_in_pool and not matches_labels(node, workers.match):
        labels = ", ".join(f"{name}={value}" for name, value in sorted(workers.match.items()))
        return (
            f"{spec_name} selects only workers labeled {labels}",
            "Change `workers.match` in the spec, then run `fairlead apply`.",
        )
    return (
        f"cluster {target_cluster.name} has not added it yet",
        f"Run `fairlead why {target_cluster.name}` to see what is blocking the cluster.",
    )
