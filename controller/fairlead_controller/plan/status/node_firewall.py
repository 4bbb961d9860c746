"""Warns about nodes whose component ports are open to the internet. The cluster stays ready."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.model.cluster_spec import Cidr, Firewall
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import Node
from fairlead_controller.plan.addresses import is_public_address, parse_reported_addresses
from fairlead_controller.plan.desired.node_firewall import can_enforce_firewall, has_node_firewall
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.observations import get_active_condition
from fairlead_wire.protocol.conditions import BOOT_FIREWALL, NODE_FIREWALL


def list_firewall_warnings(state: ClusterState) -> Iterator[Concern]:
    """Yield a warning for the nodes that need the node firewall and do not have it, unless the spec disables it."""
    cluster, fleet = state.cluster, state.fleet
    network = cluster.spec.spec.network
    if not network.firewall.enabled:
        return
    nodes = [fleet.get_node(claim.node_id) for claim in fleet.list_claims(cluster.name)]
    if not has_node_firewall(cluster):
        if names := tuple(node.name for node in nodes if _has_public_address(node, network.pod_cidrs)):
            yield Concern(
                names,
                NODE_FIREWALL,
                f"The kubelet and other components on {join_names(names)} may be reachable from the internet.",
                f"Cluster {cluster.name} was last applied with a version of Fairlead that has no node firewall.",
                "Run `fairlead apply` with the cluster's spec. Its plan shows the firewall.",
                warning=True,
            )
        return
    outdated = [node for node in nodes if not can_enforce_firewall(node)]
    if network.trusted_networks is None and network.firewall == Firewall():
        outdated = [node for node in outdated if _has_public_address(node, network.pod_cidrs)]
    if outdated:
        names = tuple(node.name for node in outdated)
        reason = f"The node firewall on {join_names(names)} is missing or outdated."
        cause = "The agent is too old to maintain the rules."
        yield Concern(names, NODE_FIREWALL, reason, cause, "Run `fairlead agents upgrade`.", warning=True)
    for node in nodes:
        observation = get_active_condition(state.get_observations(node.id), NODE_FIREWALL)
        if observation and node.id in fleet.reachable:
            yield Concern(
                (node.name,),
                NODE_FIREWALL,
                f"The node firewall on {node.name} is missing or outdated.",
                f"The agent cannot update the rules: {observation.message.rstrip('.')}.",
                f"Check that the kernel of {node.name} supports nftables with the `inet` family. The agent retries "
                "automatically.",
                observation.observed_ms / 1000,
                warning=True,
            )
    yield from _list_boot_warnings(state, nodes)


def _list_boot_warnings(state: ClusterState, nodes: Iterable[Node]) -> Iterator[Concern]:
    """Yield a warning for each node with a public IP address that cannot load the node firewall at boot."""
    pod_cidrs = state.cluster.spec.spec.network.pod_cidrs
    for node in nodes:
        observation = get_active_condition(state.get_observations(node.id), BOOT_FIREWALL)
        if observation and node.id in state.fleet.reachable and _has_public_address(node, pod_cidrs):
            yield Concern(
                (node.name,),
                NODE_FIREWALL,
                f"After a reboot, the node firewall on {node.name} is missing or outdated until the agent starts.",
                f"The agent cannot save the rules: {observation.message.rstrip('.')}.",
                f"Install the package `nftables` on {node.name}, and check that /etc is writable. The agent retries "
                "automatically.",
                observation.observed_ms / 1000,
                warning=True,
            )


def _has_public_address(node: Node, pod_cidrs: tuple[Cidr, ...]) -> bool:
    """Return whether a server has a public IPv4 or IPv6 address. The kubelet and VXLAN listen on all addresses."""
    reported = (node.address, *node.facts.addresses, *node.facts.ipv6_addresses)
    addresses = parse_reported_addresses(reported)
    return any(is_public_address(item) and not any(item in cidr for cidr in pod_cidrs) for item in addresses)
