"""Builds the connectivity checks that each agent repeats to verify that pod networking works.

An agent probes like a pod, from its own address in the node's pod CIDR. Nodes form a ring, ordered by pod CIDR, and
each probes the next three. This avoids a full mesh, and a new node changes the targets of only three agents.

A custom CNI owns all pod addresses. The agent then only probes the DNS pod and the API server's Service from the host.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import addresses, ports
from fairlead_controller.plan.desired.components import coredns
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_wire.protocol.assignment import CONNECTIVITY_CHECK_PORT, Question, QuestionKind

DNS = "dns"
CONFIGURATION = "dns-configuration"
OUTSIDE_NAMES = "outside-names"
APISERVER = "apiserver"
OUTSIDE = "outside"
ETCD = "etcd"

# Name prefixes of the checks that target another node. That node's name follows.
NODE = "node/"
NODE_IPV6 = "node-ipv6/"
KUBELET = "kubelet/"

PODS = "pods"
"""The subject under which all connectivity checks are reported together, next to the components."""
NEIGHBOR_COUNT = 3
OUTSIDE_NAME = "a.root-servers.net."
"""Every resolver with internet access knows this name. It is vendor-neutral and reveals nothing about the client."""
DNS_PORT = 53
SERVICE_PORT = 443
TARGET_DESCRIPTIONS = {
    DNS: "cluster DNS",
    CONFIGURATION: "CoreDNS with its latest configuration",
    OUTSIDE_NAMES: "external DNS",
    APISERVER: "the API server",
    OUTSIDE: "hosts outside the cluster",
    ETCD: "etcd",
    NODE: "pods on ",
    NODE_IPV6: "the IPv6 addresses of pods on ",
    KUBELET: "the kubelet on ",
}
"""The target of each kind of check, for messages. The other node's name is appended."""


def has_node_exclusion(cluster: Cluster) -> bool:
    """Return whether agents exclude a node that alone fails the checks between nodes. A custom CNI has none."""
    return cluster.edition >= Edition.APPLICATION_UPTIME and not cluster.spec.spec.network.has_custom_cni


def get_target_node(check_name: str) -> str:
    """Return the name of the node that a connectivity check targets, or an empty string."""
    return check_name.partition("/")[2]


def describe_target(check_name: str) -> str:
    """Describe the target of a connectivity check, such as "pods on lab-2"."""
    other = get_target_node(check_name)
    return f"{TARGET_DESCRIPTIONS[check_name.removesuffix(other)]}{other}"


def build_checks(nodes: Iterable[NodeContext]) -> Mapping[str, tuple[Question, ...]]:
    """Return the connectivity checks of each node by name, for the agents that support them."""
    ring = sorted(nodes, key=lambda node: node.range_index)
    probing_nodes = [node for node in ring if node.facts.asks_questions]
    kubelets = {node.name: _get_next_in_ring(index, ring) for index, node in enumerate(ring) if node.is_control_plane}
    if not probing_nodes:
        return {}
    requests = (
        (node.name, (node, _get_next_in_ring(index, probing_nodes), kubelets.get(node.name, ())))
        for index, node in enumerate(probing_nodes)
    )
    cluster = probing_nodes[0].cluster.cluster
    return _CHECKS_MEMO.get_many(cluster.name, requests, cluster.revision)


def _get_next_in_ring(index: int, ring: Sequence[NodeContext]) -> tuple[NodeContext, ...]:
    """Return the nodes that a node probes in connectivity checks: the next ones after `index`, wrapping around."""
    count = min(NEIGHBOR_COUNT, len(ring) - 1)
    return tuple(ring[(index + step) % len(ring)] for step in range(1, count + 1))


def _build_node_checks(
    node: NodeContext, neighbors: tuple[NodeContext, ...], kubelets: tuple[NodeContext, ...]
) -> tuple[Question, ...]:
    """Build the connectivity checks of one node.

    `kubelets` are the nodes whose kubelet this node's API server must reach, for logs and exec.
    """
    network = node.network
    source = "" if node.network.has_custom_cni else _list_probe_addresses(node)[0]
    dns = str(addresses.get_dns_service_ip(network))
    apiserver = str(addresses.get_apiserver_service_ip(network))
    name = f"kubernetes.default.svc.{network.domain}."
    connect = QuestionKind.CONNECT
    resolve = QuestionKind.RESOLVE
    checks = (
        Question(DNS, resolve, source, dns, DNS_PORT, name),
        Question(CONFIGURATION, resolve, "", node.address, DNS_PORT, name, coredns.compute_nsid(node)),
        Question(OUTSIDE_NAMES, QuestionKind.RESOLVE_OUTSIDE, source, dns, DNS_PORT, OUTSIDE_NAME),
        Question(APISERVER, connect, source, apiserver, SERVICE_PORT),
        *(_build_control_plane_checks(node, source) if node.is_control_plane else ()),
        *(_build_neighbor_checks(node, neighbors) if source else ()),
        *(Question(f"{KUBELET}{other.name}", connect, "", other.address, ports.KUBELET) for other in kubelets),
    )
    return tuple(sorted(checks, key=lambda check: check.key))


_CHECKS_MEMO = ClusterMemo(_build_node_checks)


def _build_control_plane_checks(node: NodeContext, source: str) -> Iterator[Question]:
    """Yield the checks that only control plane nodes run: etcd health and traffic to outside the cluster.

    etcd reports ready even while it rejects writes, so `/health` is checked. A query to the server's resolver tests the
    forwarding of pod traffic. No other check is certain to: the local API server is reached without forwarding, and the
    cluster may have only one node.
    """
    yield Question(ETCD, QuestionKind.FETCH, "", ports.LOCALHOST, ports.ETCD_METRICS, "/health")
    resolver = next((address for address in node.facts.resolvers if _is_remote_ipv4(address, node.facts.addresses)), "")
    if resolver and source:
        yield Question(OUTSIDE, QuestionKind.RESOLVE_OUTSIDE, source, resolver, DNS_PORT, OUTSIDE_NAME)


def _is_remote_ipv4(resolver: str, local_addresses: tuple[str, ...]) -> bool:
    """Return whether a resolver is an IPv4 address of another host."""
    address = ip_address(resolver)
    return address.version == 4 and not address.is_loopback and resolver not in local_addresses


def _build_neighbor_checks(node: NodeContext, neighbors: Sequence[NodeContext]) -> Iterator[Question]:
    """Yield a check of the pod network to each neighbor, for each IP family."""
    sources = _list_probe_addresses(node)
    for other in neighbors:
        for prefix, source, target in zip((NODE, NODE_IPV6), sources, _list_probe_addresses(other), strict=False):
            yield Question(f"{prefix}{other.name}", QuestionKind.CONNECT, source, target, CONNECTIVITY_CHECK_PORT)


def _list_probe_addresses(node: NodeContext) -> list[str]:
    """Return the addresses in the node's pod CIDRs at which its agent sends and accepts connectivity checks."""
    return [str(addresses.get_probe_address(cidr)) for cidr in node.pod_cidrs]
