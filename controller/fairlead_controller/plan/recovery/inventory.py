"""Reconstructs a cluster's node list from the objects that a control plane node's agent applies.

Those objects come from `plan/desired/objects.py`: a patch for each Node and a DNS EndpointSlice for each node.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_LABEL, DNS_SERVICE, RUNTIME_LABEL
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.object_targets import PatchedObject

_DNS_SLICE = f"endpointslice/kube-system/{DNS_SERVICE}-"


@dataclass(frozen=True)
class ListedNode:
    """A node as the cluster's Kubernetes objects describe it."""

    name: str
    address: str
    role: NodeRole
    pod_cidr: IPv4Network
    runtimes: tuple[str, ...]


def read_inventory(assignment: Assignment) -> dict[str, ListedNode]:
    """Return a cluster's nodes by name, read from the Node patches and EndpointSlices that an agent applies.

    The assignment comes from an agent, so malformed entries are skipped. A cluster with a custom CNI has no DNS
    EndpointSlices, so its inventory is empty.
    """
    manifests = {spec.name: spec.manifest for spec in assignment.objects}
    nodes = {}
    for spec in assignment.objects:
        kind, _, name = spec.object_name.partition("/")
        is_node_patch = isinstance(spec.target, PatchedObject) and kind == "node"
        if is_node_patch and (dns_slice := manifests.get(_DNS_SLICE + name)):
            with suppress(ValueError):
                nodes[name] = _parse_node(name, spec.manifest, dns_slice)
    return nodes


def _parse_node(name: str, node_patch: str, dns_slice: str) -> ListedNode:
    """Read a node's address, role, pod CIDR and runtimes from its Node patch and its DNS EndpointSlice.

    Raises `ValueError` if either is malformed.
    """
    patch = json.loads(node_patch)
    labels = [key for key, value in get_map(patch, "metadata", "labels").items() if value is not None]
    [endpoint] = get_list(json.loads(dns_slice), "endpoints")
    [address] = get_list(endpoint, "addresses")
    if not get_map(patch, "metadata", "labels"):
        raise ValueError(f"the patch of Node {name} has no role")
    return ListedNode(
        name,
        str(IPv4Address(address)),
        NodeRole.CONTROL_PLANE if CONTROL_PLANE_LABEL in labels else NodeRole.WORKER,
        IPv4Network(get_field(patch, "spec", "podCIDR")),
        tuple(sorted(key.removeprefix(RUNTIME_LABEL) for key in labels if key.startswith(RUNTIME_LABEL))),
    )
