"""Finds conflicts between a spec's tenants and manifests and the cluster that it would create."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.impact.data_loss import find_unsafe_deletions
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.annotations import get_object_policy


def find_object_conflicts(state: ClusterState) -> Iterator[Problem]:
    """Yield problems for missing tenant runtimes, unsafe deletions and objects with two owners."""
    staying = compute_cluster_diff(state).staying
    runtimes = {name for node_diff in staying for name in node_diff.node.facts.runtimes}
    for name, tenant in state.cluster.spec.spec.tenants.items():
        if tenant.runtime and tenant.runtime not in runtimes:
            yield Problem(
                f"spec.tenants.{name}.runtime",
                f'no node has the container runtime {tenant.runtime} (add it to "runtimes" in '
                "/etc/docker/daemon.json on a node, reload Docker, then run `docker restart fairlead-agent`)",
            )
    yield from find_unsafe_deletions(state)
    objects = next((node_diff.desired.objects for node_diff in staying if node_diff.desired.objects), ())
    owners: dict[str, str] = {}
    for spec in objects:
        name = spec.object_name
        owner = get_object_policy(spec).owner or "Fairlead"
        if (first_owner := owners.setdefault(name, owner)) != owner:
            message = (
                f"{name} is defined by both {first_owner} and {owner} (remove it from the manifests, or disable the "
                "add-on)"
            )
            yield Problem("spec.manifests", message)
