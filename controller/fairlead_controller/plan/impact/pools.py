"""Describes how a change affects the pools, Kubernetes labels and taints of nodes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.node import Fleet, Node, NodeRole
from fairlead_controller.model.pools import (
    DEFAULT_POOL,
    POOL_LABEL,
    build_node_labels,
    find_pool_name,
    find_zone,
    get_pool_runtime,
    get_pool_taints,
    list_matching_pools,
)
from fairlead_controller.model.spec_sections.nodes import Taint
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.placement.nodes import place_nodes


@dataclass(frozen=True)
class NodeMetadata:
    """A node's pool and runtime, and the labels and taints from its pool and zone. Labels are like "team=ml"."""

    pool: str = DEFAULT_POOL
    labels: tuple[str, ...] = ()
    taints: tuple[Taint, ...] = ()
    runtime: str = ""


def build_node_metadata(cluster: Cluster, node: Node, role: NodeRole) -> NodeMetadata:
    """Return the pool, labels and taints of a node that has this role in a cluster. The pool label is left out."""
    config = cluster.spec.spec
    pool = find_pool_name(config, node, role)
    labels = build_node_labels(config, pool, find_zone(node, cluster.edition))
    pairs = tuple(f"{key}={value}" for key, value in sorted(labels.items()) if key != POOL_LABEL)
    return NodeMetadata(pool, pairs, get_pool_taints(config, pool), get_pool_runtime(config, pool))


def format_pool(name: str) -> str:
    """Return "pool NAME" or "the default pool"."""
    return f"pool {name}" if name else "the default pool"


def describe_metadata_change(old: NodeMetadata, new: NodeMetadata) -> str:
    """Return the changes as text, such as "add label team=ml, remove taint gpu:NoSchedule", or "" if there are none."""
    changes = (
        *(f"add label {label}" for label in new.labels if label not in old.labels),
        *(f"remove label {label}" for label in old.labels if label not in new.labels),
        *(f"add taint {taint}" for taint in new.taints if taint not in old.taints),
        *(f"remove taint {taint}" for taint in old.taints if taint not in new.taints),
    )
    return ", ".join(changes)


def describe_evictions(names: Sequence[str], old: NodeMetadata, new: NodeMetadata) -> Iterator[str]:
    """Yield a warning for a new runtime and each new NoExecute taint on nodes that already run pods."""
    if old.runtime and old.runtime != new.runtime:
        yield (
            f"The pod runtime of {join_names(names)} changes from {old.runtime} to {new.runtime}, in waves. Unless "
            "`upgrades.drain` is false, each node is drained, which deletes emptyDir data and pods without a "
            "controller. All remaining containers restart. PersistentVolumes are kept."
        )
    for taint in new.taints:
        if taint.effect == "NoExecute" and taint not in old.taints:
            yield (
                f"The taint {taint} evicts every pod on {join_names(names)} that does not tolerate it, ignoring "
                "PodDisruptionBudgets. Add tolerations or drain first."
            )


def describe_overlap(cluster: Cluster, nodes: Iterable[Node]) -> Iterator[str]:
    """Yield a message for each group of workers that match the same pools, if those are more than one."""
    groups: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for node in nodes:
        if len(pools := list_matching_pools(cluster.spec.spec, node)) > 1:
            groups[tuple(pools)].append(node.name)
    for matching, names in groups.items():
        yield (
            f"The pools {join_names(matching)} all match {join_names(names)}. Pool {matching[0]} is used: the pool "
            "with the most `match` labels has priority, and then the first name in alphabetical order."
        )


def list_pool_notes(previous: Cluster | None, candidate: Cluster, fleet: Fleet) -> Iterator[str]:
    """Yield the plan's notes on changed pools, labels and taints, on overlapping pools, and on pools without nodes."""
    for (old, new), names in _group_changes(previous, candidate, fleet).items():
        if changes := _list_node_changes(old, new):
            yield f"{'Node' if len(names) == 1 else 'Nodes'} {join_names(names)}: {', '.join(changes)}."
    claims = place_nodes(candidate, fleet).claims
    workers = [fleet.get_node(claim.node_id) for claim in claims if claim.role is NodeRole.WORKER]
    yield from describe_overlap(candidate, workers)
    used = {find_pool_name(candidate.spec.spec, node) for node in workers}
    for name, pool in candidate.spec.spec.pools.items():
        if name not in used:
            labels = " ".join(f"{key}={value}" for key, value in pool.match.items())
            yield f"Pool {name} has no nodes. To add a node, run `fairlead node label NODE {labels}`."


def _list_node_changes(old: NodeMetadata | None, new: NodeMetadata) -> list[str]:
    """Return the changes to a node's pool, labels and taints. A node that joins the default pool has none to report."""
    changes = []
    if old is None:
        if not new.pool:
            return []
        changes.append(f"join {format_pool(new.pool)}")
    elif old.pool != new.pool:
        changes.append(f"move to {format_pool(new.pool)}")
    if metadata_change := describe_metadata_change(old or NodeMetadata(), new):
        changes.append(metadata_change)
    return changes


def list_eviction_impacts(previous: Cluster | None, candidate: Cluster, fleet: Fleet) -> Iterator[Impact]:
    """Yield the plan's warnings about new runtimes and NoExecute taints on nodes of the cluster."""
    for (old, new), names in _group_changes(previous, candidate, fleet).items():
        if old is None:  # a joining node has no pods
            continue
        for message in describe_evictions(names, old, new):
            yield Impact(ImpactKind.PODS_EVICTED, f"pool/{new.pool}", message, outage=True)


def _group_changes(
    previous: Cluster | None, candidate: Cluster, fleet: Fleet
) -> dict[tuple[NodeMetadata | None, NodeMetadata], list[str]]:
    """Return the names of a revision's nodes by their old and new metadata. A joining node has no old metadata."""
    roles = {claim.node_id: claim.role for claim in fleet.list_claims(candidate.name)}
    groups: dict[tuple[NodeMetadata | None, NodeMetadata], list[str]] = defaultdict(list)
    for claim in place_nodes(candidate, fleet).claims:
        node = fleet.get_node(claim.node_id)
        old = build_node_metadata(previous, node, roles[node.id]) if previous and node.id in roles else None
        groups[old, build_node_metadata(candidate, node, claim.role)].append(node.name)
    return groups
