"""Builds the files of the node firewall, which closes the components' ports to untrusted clients.

No task reads these files, so a change replaces no container. The controller lists the nodes, because an etcd member
must connect before it has a Node object.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Claim, Node, NodeRecovery, NodeRole
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.model.spec_sections.network import Address, Cidr, Network
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import catalog, ports, rolling_tables
from fairlead_controller.plan.addresses import (
    NON_PUBLIC_NETWORKS,
    is_public_address,
    is_subnet,
    parse_reported_address,
    parse_reported_addresses,
)
from fairlead_controller.plan.component_ports import PORTS, Bind, Clients, Port
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext, cache_per_cluster
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.memo import with_pauses
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.interning import intern_entry
from fairlead_wire.protocol.node_firewall import (
    FilteredPort,
    NodeAddresses,
    NodeFirewall,
    NodePortRange,
    OverlayPort,
    decode_node_addresses,
    encode_node_addresses,
    encode_node_firewall,
    find_firewall_files,
)
from fairlead_wire.protocol.overlays import WIREGUARD

DEFAULT_NODE_PORTS = (30000, 32767)
MAX_FORMER_ETCD_HOSTS = 32
_NODE_PORT_FLAG = "service-node-port-range"
_FLANNEL_ADDRESS_FLAGS = frozenset(("iface", "iface-regex", "iface-can-reach", "public-ip", "public-ipv6"))


def has_node_firewall(cluster: Cluster) -> bool:
    """Return whether a cluster's revision has the node firewall."""
    return cluster.edition >= Edition.NODE_FIREWALL and cluster.spec.spec.network.firewall.enabled


def can_enforce_firewall(node: Node) -> bool:
    """Return whether a node's agent maintains the node firewall. A node that a restore has not seen is assumed to."""
    return Capability.NODE_FIREWALL in node.facts.capabilities or node.recovery is NodeRecovery.UNKNOWN


def list_trusted_networks(network: Network) -> tuple[Cidr, ...]:
    """Return the networks that may connect to all filtered ports. The default keeps released specs working on a LAN."""
    if network.trusted_networks is None:
        return (*NON_PUBLIC_NETWORKS, *network.pod_cidrs)
    return network.trusted_networks


def read_node_port_range(spec: ClusterConfig) -> tuple[int, int] | None:
    """Return the first and last NodePort, or None if the API server's flag is not of the form FIRST-LAST."""
    flags = spec.components.get(catalog.APISERVER, ComponentOptions()).args
    value = next((value for name, value in flags.items() if name.replace("_", "-") == _NODE_PORT_FLAG), None)
    if value is None:
        return DEFAULT_NODE_PORTS
    match = re.fullmatch(r"([0-9]{1,5})-([0-9]{1,5})", value.strip())
    return (int(match[1]), int(match[2])) if match else None


def build_rules_file(node: NodeContext) -> FileSpec:
    """Build the file with the firewall rules of one node."""
    network, own_address = node.network, parse_reported_address(node.address)
    filtered = [
        FilteredPort(
            protocol,
            port.number,
            own_address if port.bind is Bind.NODE_ADDRESS and isinstance(own_address, IPv4Address) else None,
            port.is_open_to_pods,
            networks,
            allows_etcd_hosts=port.number in (ports.ETCD_PEER, ports.APISERVER),
        )
        for port, networks in _list_filtered_ports(node.cluster, node.is_control_plane)
        for protocol in port.protocols
    ]
    firewall = NodeFirewall(
        network.pod_cidrs,
        list_trusted_networks(network),
        tuple(filtered),
        _build_overlay_port(node),
        _build_node_port_range(node.cluster),
        _list_remote_ports(node.cluster),
    )
    return encode_node_firewall(firewall)


@cache_per_cluster
def _list_filtered_ports(cluster: ClusterContext, is_control_plane: bool) -> tuple[tuple[Port, tuple[Cidr, ...]], ...]:
    """Return each filtered port except the overlay's, with the additional networks that may connect to it."""
    network = cluster.spec.spec.network
    networks_by_port = {ports.DNS: network.firewall.dns, ports.APISERVER: network.firewall.api_server}
    return tuple(
        (port, networks_by_port.get(port.number) or ())
        for owner, port in list_node_ports(network, cluster.addons, is_control_plane)
        if owner != catalog.FLANNEL and (port.is_filtered or networks_by_port.get(port.number) is not None)
    )


def _build_overlay_port(node: NodeContext) -> OverlayPort | None:
    """Return the overlay's port, which nodes may use only at this node's own addresses.

    A forged source address is then useless at the public address of a node whose cluster uses a private network.
    """
    network = node.network
    if network.has_custom_cni:
        return None
    addresses = [node.address]
    if network.is_dual_stack and network.overlay.uses_ipv6:
        addresses.append(node.facts.ipv6_address)
    if _has_custom_overlay_address(node.cluster.spec.spec):
        addresses = []
    parsed = tuple(parse_reported_addresses(addresses))
    return OverlayPort(network.overlay.port, parsed, authenticates=network.overlay is WIREGUARD)


@cache_per_cluster
def _build_node_port_range(cluster: ClusterContext) -> NodePortRange | None:
    networks = cluster.spec.spec.network.firewall.node_ports
    span = read_node_port_range(cluster.spec.spec)
    return None if networks is None or span is None else NodePortRange(*span, networks)


@cache_per_cluster
def _list_remote_ports(cluster: ClusterContext) -> tuple[tuple[IPv4Address, int], ...]:
    """Return etcd's ports on the control plane nodes, unless the pods are in a trusted network."""
    network = cluster.spec.spec.network
    if any(is_subnet(network.ipv4_pods, trusted) for trusted in list_trusted_networks(network)):
        return ()
    numbers = [port.number for port in PORTS[catalog.ETCD] if port.clients is Clients.CONTROL_PLANE_NODES]
    addresses = (parse_reported_address(member.address) for member in cluster.control_planes)
    return tuple((address, number) for address in addresses if isinstance(address, IPv4Address) for number in numbers)


def build_addresses_file(cluster: Cluster, nodes: Sequence[Node], kept_addresses: NodeAddresses) -> FileSpec:
    """Build the file with the addresses from which these nodes send, and `kept_addresses`.

    Addresses in trusted networks are omitted, so that a node that joins from such a network does not change the file.
    """
    network, virtual_ip = cluster.spec.spec.network, cluster.spec.spec.control_plane.address
    omitted = (*list_trusted_networks(network), *network.pod_cidrs, *network.service_cidrs)

    def select_listed(addresses: Iterable[Address]) -> frozenset[Address]:
        # A failover of the virtual IP must not change the file.
        return frozenset(item for item in addresses if item != virtual_ip and not any(item in cidr for cidr in omitted))

    sources = {*kept_addresses.nodes, *_list_source_addresses(cluster.spec.spec, nodes)}
    addresses = NodeAddresses(select_listed(sources), select_listed(kept_addresses.etcd_hosts))
    return intern_entry(encode_node_addresses(addresses))


def find_kept_addresses(state: ClusterState, planned_claims: Sequence[Claim]) -> NodeAddresses:
    """Return the addresses that the firewall needs in addition to those of the nodes in the database.

    The files that the control plane nodes have now are the only record of them:

    - A forgotten server keeps its etcd data, but its node is deleted.
    - A restored database knows only the IPv4 node address of a server that joined after the backup.
    """
    if not has_node_firewall(state.cluster):
        return NodeAddresses()
    fleet, claims = state.fleet, state.fleet.list_claims(state.cluster.name)
    # The file of a leaving node is outdated, but after a restore on new servers there is no other.
    current = list(_read_assigned_addresses(state, planned_claims)) or list(_read_assigned_addresses(state, claims))
    members = [fleet.nodes_by_id[claim.node_id] for claim in claims if claim.node_id in fleet.nodes_by_id]

    recorded = {str(address) for addresses in current for address in addresses.etcd_hosts}
    if _is_dropping_etcd_ca(state.cluster):  # a forgotten server can no longer authenticate, so it needs no access
        recorded &= {node.address for node in members}
    cleaned = {node.address for node in members if node.address in recorded and not _has_etcd(state, node)}
    planned = {fleet.get_node(claim.node_id).address for claim in planned_claims if claim.has_etcd_member}
    etcd_hosts = (*planned, *sorted(recorded - cleaned - planned)[:MAX_FORMER_ETCD_HOSTS])

    has_unknown_nodes = any(node.recovery is NodeRecovery.UNKNOWN for node in members)
    nodes = (address for addresses in current for address in addresses.nodes) if has_unknown_nodes else ()
    return NodeAddresses(frozenset(nodes), frozenset(parse_reported_addresses(etcd_hosts)))


def is_missing_nodes(current: FileSpec, desired: FileSpec) -> bool:
    """Return whether the `desired` file of addresses lists a node that the `current` file does not."""
    try:
        return not decode_node_addresses(desired).nodes <= decode_node_addresses(current).nodes
    except ValueError:
        return True


def _read_assigned_addresses(state: ClusterState, claims: Iterable[Claim]) -> Iterator[NodeAddresses]:
    """Yield the addresses in the current assignment of each control plane node."""
    for claim in claims:
        assignment = state.assignments.get(claim.node_id) if claim.role is NodeRole.CONTROL_PLANE else None
        if assignment is not None and (files := find_firewall_files(assignment)):
            with suppress(ValueError):  # an adopted assignment comes from an agent
                yield decode_node_addresses(files[1])


def _is_dropping_etcd_ca(cluster: Cluster) -> bool:
    """Return whether a rotation of the etcd CA is in its last phase, which cannot be undone."""
    rolling = cluster.rolling
    return rolling is not None and KeyName.ETCD in rolling.rotation.keys and rolling.phase == rolling_tables.DROP.name


def _has_etcd(state: ClusterState, node: Node) -> bool:
    assignment = state.assignments.get(node.id)
    return assignment is None or assignment.find_task(catalog.ETCD) is not None


def _has_custom_overlay_address(spec: ClusterConfig) -> bool:
    """Return whether the user's flags can make flannel use another address than the node's."""
    return not _FLANNEL_ADDRESS_FLAGS.isdisjoint(spec.components.get(catalog.FLANNEL, ComponentOptions()).args)


def _list_source_addresses(spec: ClusterConfig, nodes: Sequence[Node]) -> Iterator[Address]:
    """Yield the addresses that the servers may use as the source of their traffic to each other.

    Linux selects the source by the route, so it can differ from the node's address. A private address that is not near
    any node's address is omitted, because it usually belongs to one of Docker's bridges.
    """
    primary: list[Address] = []
    secondary: list[Address] = []
    for facts in (node.facts for node in with_pauses(nodes)):
        primary += parse_reported_addresses([facts.address])
        secondary += parse_reported_addresses(facts.addresses)
        if spec.network.is_dual_stack:
            primary += parse_reported_addresses([facts.ipv6_address])
            secondary += parse_reported_addresses(facts.ipv6_addresses)
    neighborhoods, needs_all = set(map(_get_neighborhood, primary)), _has_custom_overlay_address(spec)
    yield from primary
    for address in secondary:
        if needs_all or _get_neighborhood(address) in neighborhoods or is_public_address(address):
            yield address


def _get_neighborhood(address: Address) -> bytes:
    """Return the /16 prefix of an IPv4 address, or the /64 prefix of an IPv6 address."""
    return address.packed[: len(address.packed) // 2]
