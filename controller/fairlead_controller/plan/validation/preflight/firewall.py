"""Lists the traffic that a server's firewall must allow, and builds the commands that allow it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from itertools import islice

from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.plan import ports
from fairlead_controller.plan.addresses import PRIVATE_NETWORKS, is_subnet
from fairlead_controller.plan.component_ports import UDP, Clients
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
)
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer
from fairlead_controller.plan.validation.preflight.network import is_local_subnet
from fairlead_wire.protocol.inspection import VRRP, Packet, Stopped

MAX_TESTED_PEERS = 16
"""Per-peer firewall rules are rare, and each test takes time."""
_PRIVATE_NETWORKS: tuple[Cidr, ...] = (*PRIVATE_NETWORKS, IPv6Network("fc00::/7"))


def list_required_packets(
    network: Network,
    role: NodeRole,
    peers: Iterable[ClusterPeer],
    addons: Collection[str] = (),
    shares_address: bool = False,
) -> tuple[Packet, ...]:
    """Return the packets that must reach a server in this role.

    Only the first of the `peers` are tested, so control plane nodes must come first. `shares_address` is set if the
    control plane has a virtual IP. Only pod traffic and its overlay use IPv6.
    """
    is_control_plane = role is NodeRole.CONTROL_PLANE
    listening = [port for _, port in list_node_ports(network, addons, is_control_plane)]

    def list_packets(source: str, clients: Clients) -> Iterator[Packet]:
        needed = (port for port in listening if port.clients & clients)
        return (Packet(source, protocol, port.number) for port in needed for protocol in port.protocols)

    has_ipv6_overlay = network.is_dual_stack and not network.has_custom_cni and network.overlay.uses_ipv6
    packets = [Packet(str(cidr)) for cidr in network.pod_cidrs]
    packets += list_packets(str(network.ipv4_pods), Clients.PODS)
    for peer in islice(peers, MAX_TESTED_PEERS):
        packets += list_packets(peer.address, Clients.NODES)
        if is_control_plane and peer.role is NodeRole.CONTROL_PLANE:
            packets += list_packets(peer.address, Clients.CONTROL_PLANE_NODES)
            if shares_address:
                packets.append(Packet(peer.address, VRRP, 0))
        if has_ipv6_overlay and peer.ipv6_address:
            packets.append(Packet(peer.ipv6_address, UDP, network.overlay.port))
    return tuple(dict.fromkeys(packets))


def check_firewall(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the firewall allows the required traffic from pods and other nodes.

    Blocked traffic is reported once per firewall program and IP version, because each needs its own commands.
    """
    groups: dict[tuple[str, int], list[Stopped]] = {}
    for blocked_packet in context.inspection.stopped:
        groups.setdefault((blocked_packet.author, blocked_packet.packet.version), []).append(blocked_packet)
    for (firewall_name, version), blocked in groups.items():
        consequence = _describe_consequence([blocked_packet.packet for blocked_packet in blocked])
        commands = _COMMAND_BUILDERS.get(firewall_name, _build_nftables_commands)(context, blocked)
        yield build_error(
            f"The firewall ({firewall_name}) blocks {'IPv6 ' if version == 6 else ''}traffic "
            f"{' and '.join(_describe_blocked_traffic(context, blocked))}, so {consequence}.",
            f"Run `{' && '.join(commands)}`{_PERSISTENCE_HINTS.get(firewall_name, '')}.",
        )


def _describe_consequence(packets: Collection[Packet]) -> str:
    if all(packet.protocol == VRRP for packet in packets):
        return "several nodes would claim the virtual IP at the same time"
    if any(packet.port == ports.ETCD_PEER for packet in packets):
        return "the etcd members could not reach each other"
    return "pod networking would fail"


def _describe_blocked_traffic(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    """Yield a phrase for each kind of blocked traffic: between pods, from pods, and from other servers."""
    pods = _get_pod_cidr(context, blocked)
    if any(blocked_packet.packet.is_forwarded for blocked_packet in blocked):
        yield "between pods"
    if from_pods := [
        blocked_packet.packet
        for blocked_packet in blocked
        if blocked_packet.packet.port and blocked_packet.packet.source == pods
    ]:
        yield f"from pods to this server ({_format_ports(from_pods)})"
    if from_servers := [blocked_packet.packet for blocked_packet in blocked if blocked_packet.packet.source != pods]:
        yield f"from other nodes ({_format_ports(from_servers)})"


def _format_ports(packets: Iterable[Packet]) -> str:
    return ", ".join(dict.fromkeys(map(_format_port, packets)))


def _format_port(packet: Packet) -> str:
    return "VRRP, IP protocol 112" if packet.protocol == VRRP else f"{packet.protocol} {packet.port}"


def _get_pod_cidr(context: PreflightContext, blocked: list[Stopped]) -> str:
    """Return the pod CIDR that has the IP version of the blocked packets."""
    return str(context.network.ipv6_pods if blocked[0].packet.version == 6 else context.network.ipv4_pods)


def _list_allowed_sources(context: PreflightContext, blocked: list[Stopped]) -> tuple[str, ...]:
    """Return the sources to allow: the pod CIDR and the other servers.

    The servers are given as their common network if it is private.
    """
    pods = _get_pod_cidr(context, blocked)
    is_ipv6 = blocked[0].packet.version == 6
    address = context.facts.ipv6_address if is_ipv6 else context.facts.address
    network = _find_private_subnet(context, address)
    if is_ipv6:
        others = [other for other in context.peers.ipv6_addresses if other != address]
        is_shared = network and others and ip_address(others[0]) in network and ip_address(others[-1]) in network
        return (pods, str(network)) if is_shared else (pods, *others)
    if isinstance(network, IPv4Network) and context.peers.are_others_within(network, context.node.address):
        return (pods, str(network))
    return (pods, *context.peers.list_other_networks(context.node.address))


def _find_private_subnet(context: PreflightContext, address: str) -> IPv4Network | IPv6Network | None:
    """Return the smallest private subnet in which the server has this IP address, or None."""
    subnets = (ip_network(route.destination) for route in context.inspection.routes if is_local_subnet(route, address))
    private = [subnet for subnet in subnets if any(is_subnet(subnet, outer) for outer in _PRIVATE_NETWORKS)]
    return min(private, key=lambda candidate: candidate.num_addresses, default=None)


def _find_forward_chain(blocked: Iterable[Stopped]) -> str:
    """Return the chain that blocks forwarded packets, or ""."""
    return next((blocked_packet.chain for blocked_packet in blocked if blocked_packet.packet.is_forwarded), "")


def _find_input_chain(blocked: Iterable[Stopped]) -> str:
    """Return the chain that blocks incoming packets, or ""."""
    return next((blocked_packet.chain for blocked_packet in blocked if not blocked_packet.packet.is_forwarded), "")


def _build_ufw_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    """Yield ufw commands that allow the traffic. The rules are prepended, because the first match applies."""
    yield from (f"ufw prepend allow from {source}" for source in _list_allowed_sources(context, blocked))
    if _find_forward_chain(blocked):
        yield from (
            f"ufw route prepend allow {direction} {_get_pod_cidr(context, blocked)}" for direction in ("from", "to")
        )


def _build_firewalld_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    yield (
        "firewall-cmd --permanent --zone=trusted "
        f"{' '.join(f'--add-source={source}' for source in _list_allowed_sources(context, blocked))}"
    )
    yield "firewall-cmd --reload"


def _build_iptables_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    program, pods = blocked[0].author, _get_pod_cidr(context, blocked)
    if chain := _find_input_chain(blocked):
        yield f"{program} -I {chain} -s {','.join(_list_allowed_sources(context, blocked))} -j ACCEPT"
    if chain := _find_forward_chain(blocked):
        yield from (f"{program} -I {chain} {direction} {pods} -j ACCEPT" for direction in ("-s", "-d"))


def _build_nftables_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    family, pods = "ip6" if blocked[0].packet.version == 6 else "ip", _get_pod_cidr(context, blocked)
    if chain := _find_input_chain(blocked):
        sources = ", ".join(_list_allowed_sources(context, blocked))
        yield f"nft insert rule {chain} {family} saddr '{{ {sources} }}' accept"
    if chain := _find_forward_chain(blocked):
        yield from (f"nft insert rule {chain} {family} {direction} {pods} accept" for direction in ("saddr", "daddr"))


_IPTABLES_PROGRAMS = ("iptables", "iptables-legacy", "ip6tables", "ip6tables-legacy")
_COMMAND_BUILDERS: Mapping[str, Callable[[PreflightContext, list[Stopped]], Iterator[str]]] = {
    "ufw": _build_ufw_commands,
    "firewalld": _build_firewalld_commands,
    **dict.fromkeys(_IPTABLES_PROGRAMS, _build_iptables_commands),
}
_PERSISTENCE_HINTS = dict.fromkeys(
    (*_IPTABLES_PROGRAMS, "nftables"),
    ", and add the same rules to the server's persistent firewall configuration",
)
