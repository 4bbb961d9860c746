"""Warns if a change makes the quotas of all tenants exceed the nodes that can run their pods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from decimal import Decimal

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.node import Claim
from fairlead_controller.plan.desired.context import build_cluster_context, build_node_context
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_wire.kubernetes.quantities import parse_quantity

_UNITS = {"cpu": ("CPUs", 1), "memory": ("GiB of memory", 2**30)}


def list_impacts(old: Cluster | None, state: ClusterState) -> Iterator[Impact]:
    """Yield a warning for each resource whose shortage the new revision causes or increases."""
    new = state.cluster
    if not new.spec.spec.tenants:
        return
    capacity = _sum_capacity(new, state, place_nodes(new, state.fleet).claims)
    old_capacity = _sum_capacity(old, state, state.fleet.list_claims(new.name)) if old else {}
    for key, total in capacity.items():
        quota = _sum_quotas(new, key)
        old_shortage = _sum_quotas(old, key) - old_capacity.get(key, total) if old else 0
        if quota - total > max(old_shortage, 0):
            unit, factor = _UNITS[key]
            message = (
                f"The tenants' quotas add up to {round(float(quota / factor), 1):g} {unit}, but the schedulable nodes "
                f"have {round(total / factor, 1):g}. If all tenants use their quotas, pods stay pending or are "
                f"evicted. Add nodes, or lower `{key}` in spec.tenants."
            )
            yield Impact(ImpactKind.QUOTA_EXCEEDED, f"cluster/{new.name}", message)


def _sum_quotas(cluster: Cluster, key: str) -> Decimal:
    return sum((parse_quantity(getattr(tenant, key)) for tenant in cluster.spec.spec.tenants.values()), Decimal(0))


def _sum_capacity(cluster: Cluster, state: ClusterState, claims: tuple[Claim, ...]) -> Mapping[str, int]:
    """Return the resources of the nodes without the control plane taint. Omit those that a node has not reported."""
    context = build_cluster_context(cluster, state.pki, state.fleet.nodes_by_id, claims)
    nodes = (build_node_context(context, state.fleet.get_node(claim.node_id), claim) for claim in claims)
    facts = [node.facts for node in nodes if not node.is_tainted]
    amounts = {"cpu": [item.cpus for item in facts], "memory": [item.memory_bytes for item in facts]}
    return {key: sum(values) for key, values in amounts.items() if values and all(values)}
