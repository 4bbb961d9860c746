"""Lists the traffic that a server's firewall must allow, and builds the commands that allow it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network, ip_address
from itertools import islice

from fairlead_controller.model.addons import LOAD_BALANCER, METRICS_SERVER
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan import ports
from fairlead_controller.plan.addresses import PRIVATE_NETWORKS
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
)
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer
from fairlead_controller.plan.validation.preflight.network import DNS_PORT, VXLAN_PORT
from fairlead_wire.protocol.inspection import VRRP, Packet, Stopped

MAX_TESTED_PEERS = 16
"""Per-peer firewall rules are rare, and each test takes time."""
Ports = tuple[tuple[str, int], ...]
FROM_PODS: Ports = (("udp", DNS_PORT), ("tcp", DNS_PORT))
FROM_NODES: Ports = (("udp", VXLAN_PORT), ("tcp", ports.KUBELET))
TO_APISERVER: Ports = (("tcp", ports.APISERVER),)
BETWEEN_CONTROL_PLANES: Ports = (("tcp", ports.ETCD_CLIENT), ("tcp", ports.ETCD_PEER))
BETWEEN_VIP_NODES: Ports = ((VRRP, 0),)
BETWEEN_SPEAKERS: Ports = (("tcp", ports.METALLB_MEMBERLIST), ("udp", ports.METALLB_MEMBERLIST))


def list_required_packets(
    pods: IPv4Network,
    role: NodeRole,
    peers: Iterable[ClusterPeer],
    addons: Collection[str] = (),
    shares_address: bool = False,
) -> tuple[Packet, ...]:
    """Return the packets that must reach a server in this role.

    Only the first of the `peers` are tested, so control plane nodes must come first. `shares_address` is set if the
    control plane has a virtual IP.
    """
    apiserver = TO_APISERVER if role is NodeRole.CONTROL_PLANE else ()
    metrics = (("tcp", ports.KUBELET),) if METRICS_SERVER in addons else ()
    speakers = BETWEEN_SPEAKERS if LOAD_BALANCER in addons else ()
    control_plane_ports = (*BETWEEN_CONTROL_PLANES, *(BETWEEN_VIP_NODES if shares_address else ()))
    packets = [Packet(str(pods)), *(Packet(str(pods), *entry) for entry in (*FROM_PODS, *apiserver, *metrics))]
    for peer in islice(peers, MAX_TESTED_PEERS):
        both_control_plane = peer.role is role is NodeRole.CONTROL_PLANE
        peer_ports = (*FROM_NODES, *apiserver, *speakers, *(control_plane_ports if both_control_plane else ()))
        packets += (Packet(peer.address, *entry) for entry in peer_ports)
    return tuple(packets)


def check_firewall(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Report one error for each firewall program that blocks required traffic, because each needs its own commands."""
    for firewall_name in dict.fromkeys(blocked_packet.author for blocked_packet in context.inspection.stopped):
        blocked = [
            blocked_packet for blocked_packet in context.inspection.stopped if blocked_packet.author == firewall_name
        ]
        only_vrrp = all(blocked_packet.packet.protocol == VRRP for blocked_packet in blocked)
        consequence = (
            "several nodes would claim the virtual IP at the same time" if only_vrrp else "pod networking would fail"
        )
        commands = _COMMAND_BUILDERS.get(firewall_name, _build_nftables_commands)(context, blocked)
        yield build_error(
            f"The firewall ({firewall_name}) blocks traffic "
            f"{' and '.join(_describe_blocked_traffic(context, blocked))}, so {consequence}.",
            f"Run `{' && '.join(commands)}`{_PERSISTENCE_HINTS.get(firewall_name, '')}.",
        )


def _describe_blocked_traffic(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    """Yield a phrase for each kind of blocked traffic: between pods, from pods, and from other servers."""
    pods = str(context.network.pods)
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


def _list_allowed_sources(context: PreflightContext) -> tuple[str, ...]:
    """Return the sources to allow: the pod CIDR and the other servers.

    The servers are given as their common network if it is private.
    """
    address = ip_address(context.facts.address)
    routed = [IPv4Network(route.destination) for route in context.inspection.routes]
    private_networks = [
        candidate
        for candidate in routed
        if address in candidate and candidate.prefixlen < 32 and any(map(candidate.subnet_of, PRIVATE_NETWORKS))
    ]
    network = min(private_networks, key=lambda candidate: candidate.num_addresses, default=None)
    if network is not None and context.peers.are_others_within(network, context.node.address):
        return (str(context.network.pods), str(network))
    return (str(context.network.pods), *context.peers.list_other_networks(context.node.address))


def _find_forward_chain(blocked: Iterable[Stopped]) -> str:
    """Return the chain that blocks forwarded packets, or ""."""
    return next((blocked_packet.chain for blocked_packet in blocked if blocked_packet.packet.is_forwarded), "")


def _find_input_chain(blocked: Iterable[Stopped]) -> str:
    """Return the chain that blocks incoming packets, or ""."""
    return next((blocked_packet.chain for blocked_packet in blocked if not blocked_packet.packet.is_forwarded), "")


def _build_ufw_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    """Yield ufw commands that allow the traffic. The rules are prepended, because the first match applies."""
    yield from (f"ufw prepend allow from {source}" for source in _list_allowed_sources(context))
    if _find_forward_chain(blocked):
        yield from (f"ufw route prepend allow {direction} {context.network.pods}" for direction in ("from", "to"))


def _build_firewalld_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    yield (
        "firewall-cmd --permanent --zone=trusted "
        f"{' '.join(f'--add-source={source}' for source in _list_allowed_sources(context))}"
    )
    yield "firewall-cmd --reload"


def _create_iptables_command_builder(program: str) -> Callable[[PreflightContext, list[Stopped]], Iterator[str]]:
    """Return a function that yields the commands of this iptables variant that allow the blocked traffic."""

    def build_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
        if chain := _find_input_chain(blocked):
            yield f"{program} -I {chain} -s {','.join(_list_allowed_sources(context))} -j ACCEPT"
        if chain := _find_forward_chain(blocked):
            yield from (
                f"{program} -I {chain} {direction} {context.network.pods} -j ACCEPT" for direction in ("-s", "-d")
            )

    return build_commands


def _build_nftables_commands(context: PreflightContext, blocked: list[Stopped]) -> Iterator[str]:
    if chain := _find_input_chain(blocked):
        yield f"nft insert rule {chain} ip saddr '{{ {', '.join(_list_allowed_sources(context))} }}' accept"
    if chain := _find_forward_chain(blocked):
        yield from (
            f"nft insert rule {chain} ip {direction} {context.network.pods} accept" for direction in ("saddr", "daddr")
        )


_COMMAND_BUILDERS: Mapping[str, Callable[[PreflightContext, list[Stopped]], Iterator[str]]] = {
    "ufw": _build_ufw_commands,
    "firewalld": _build_firewalld_commands,
    "iptables": _create_iptables_command_builder("iptables"),
    "iptables-legacy": _create_iptables_command_builder("iptables-legacy"),
}
_PERSISTENCE_HINTS = dict.fromkeys(
    ("iptables", "iptables-legacy", "nftables"),
    ", and add the same rules to the server's persistent firewall configuration",
)
