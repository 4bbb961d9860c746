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
from fairlead_wire.protocol.assignment import PATCH_PREFIX, Assignment

_NODE_PATCH = f"{PATCH_PREFIX}node/"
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

    The assignment comes from an agent, so malformed entries are skipped.
    """
    manifests = {spec.name: spec.manifest for spec in assignment.objects}
    nodes = {}
    for name in (key.removeprefix(_NODE_PATCH) for key in manifests if key.startswith(_NODE_PATCH)):
        with suppress(LookupError, ValueError, TypeError, AttributeError):
            nodes[name] = _parse_node(name, manifests[_NODE_PATCH + name], manifests[_DNS_SLICE + name])
    return nodes


def _parse_node(name: str, node_patch: str, dns_slice: str) -> ListedNode:
    """Read a node's address, role, pod CIDR and runtimes from its Node patch and its DNS EndpointSlice."""
    patch = json.loads(node_patch)
    labels = [key for key, value in patch["metadata"]["labels"].items() if value is not None]
    return ListedNode(
        name,
        str(IPv4Address(json.loads(dns_slice)["endpoints"][0]["addresses"][0])),
        NodeRole.CONTROL_PLANE if CONTROL_PLANE_LABEL in labels else NodeRole.WORKER,
        IPv4Network(patch["spec"]["podCIDR"]),
        tuple(sorted(key.removeprefix(RUNTIME_LABEL) for key in labels if key.startswith(RUNTIME_LABEL))),
    )
