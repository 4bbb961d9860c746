"""Builds the file of the leak guard, which keeps Service and pod traffic off the nodes' default routes.

No task reads the file, so a change replaces no container. The agent's `leak_guard_rules` explains the rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Node
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.plan.addresses import get_dns_service_ip, parse_reported_addresses
from fairlead_controller.plan.memo import with_pauses
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.interning import intern_entry
from fairlead_wire.protocol.leak_guard import GuardedCidrs, encode_guarded_cidrs


def has_leak_guard(cluster: Cluster) -> bool:
    """Return whether a cluster's revision has the leak guard."""
    return cluster.edition >= Edition.LEAK_GUARD


def list_guarded_cidrs(network: Network, nodes: Sequence[Node]) -> GuardedCidrs:
    """Return the CIDRs to guard. A CIDR that contains a node or a node's DNS server is a real network.

    A custom CNI can rely on the network's routers to deliver pod traffic.
    """
    reported = {
        address
        for node in with_pauses(nodes)
        for address in (node.address, node.facts.ipv6_address, *node.facts.resolvers)
    }
    hosts = set(parse_reported_addresses(reported)) - {get_dns_service_ip(network)}

    def select_unshared(cidrs: Iterable[Cidr]) -> tuple[Cidr, ...]:
        return tuple(cidr for cidr in cidrs if not any(host in cidr for host in hosts))

    pod_cidrs = () if network.has_custom_cni else network.pod_cidrs
    return GuardedCidrs(select_unshared(network.service_cidrs), select_unshared(pod_cidrs))


def build_leak_guard_file(cluster: Cluster, nodes: Sequence[Node]) -> FileSpec:
    """Build the file that all nodes share."""
    return intern_entry(encode_guarded_cidrs(list_guarded_cidrs(cluster.spec.spec.network, nodes)))
