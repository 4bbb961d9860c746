"""Finds and deletes the Node objects in restored data that no longer describe a node of the cluster.

A node that joined after the snapshot needs nothing, because its agent restarts a kubelet whose Node is missing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from urllib.parse import quote

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan import addresses
from fairlead_controller.plan.desired.objects import DNS_SERVICE
from fairlead_wire.protocol.assignment import Assignment, Removal, RemovalKind

_NAME_PREFIX = "restored/"
"""Separates these removals from the pruning of objects that Fairlead applies."""
_ENDPOINT_SLICES_PATH = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices"


def find_stale_nodes(state: ClusterState, pod_cidrs: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of the Nodes to delete. `pod_cidrs` has the pod CIDR of each Node object, or "" for none.

    A Node with another pod CIDR describes an earlier server of the same name, and its CIDR cannot be changed.

    When a Node is deleted, flannel removes the VXLAN route or the WireGuard peer for its pod CIDR, even if a newer node
    has already registered with that CIDR. The newer node's object is therefore deleted too, which makes that node
    register again.
    """
    current = _get_pod_cidrs(state)
    stale = {name: cidr for name, cidr in pod_cidrs.items() if name not in current or cidr not in ("", current[name])}
    reused = set() if state.cluster.spec.spec.network.has_custom_cni else set(stale.values())
    return tuple(sorted({*stale, *(name for name, cidr in current.items() if cidr in reused)}))


def build_removals(state: ClusterState, phased: PhasedOperation) -> Iterator[Removal]:
    """Yield the deletions of the stale Nodes, and of the DNS endpoints of those that are not in the cluster."""
    current = _get_pod_cidrs(state)
    for name in phased.restore.stale_nodes or ():
        paths = {f"node/{name}": f"/api/v1/nodes/{quote(name, safe='')}"}
        if name not in current:
            slice_name = f"{DNS_SERVICE}-{name}"
            paths[f"endpointslice/kube-system/{slice_name}"] = f"{_ENDPOINT_SLICES_PATH}/{quote(slice_name, safe='')}"
            reason = f"the restored data describes a node {name} that is not in the cluster"
        else:
            reason = f"the pod CIDR of node {name} conflicts with the restored data, so the node must register again"
        for key, path in paths.items():
            yield Removal(RemovalKind.OBJECT, f"{_NAME_PREFIX}{key}", phased.operation_id, reason, path=path)


def drop_removals(assignment: Assignment) -> Assignment:
    """Return an assignment without the deletions from `build_removals`."""
    removals = tuple(removal for removal in assignment.removals if not removal.name.startswith(_NAME_PREFIX))
    return replace(assignment, removals=removals)


def describe_removal(removal: Removal) -> str:
    """Return the name of the object that a deletion from `build_removals` deletes, such as "node/web-2"."""
    return removal.name.removeprefix(_NAME_PREFIX)


def _get_pod_cidrs(state: ClusterState) -> dict[str, str]:
    network = state.cluster.spec.spec.network
    return {
        state.fleet.get_node(claim.node_id).name: addresses.join_families(
            addresses.list_pod_cidrs(network, claim.range_index)
        )
        for claim in state.fleet.list_claims(state.cluster.name)
    }
