"""Renders the nftables rules that close the ports of a node's components to untrusted clients. No I/O.

The table only drops packets. A packet must pass every table, so an `accept` here merely leaves the decision to ufw,
firewalld or any other firewall. Each base chain first selects the few packets that it is responsible for, which keeps
all other traffic fast and unaffected.

The input chain checks the direction of a packet, not the state of its connection. Replies to the node's own
connections pass even if their port is filtered, and a client that loses access also loses its open connections. The
forward chain sees all pod traffic, so it skips established connections.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from ipaddress import IPv4Network, collapse_addresses, ip_network
from typing import Any

from fairlead_agent.firewall.firewall_table import format_set, render_block
from fairlead_wire.protocol.node_firewall import (
    Address,
    Cidr,
    FilteredPort,
    NodeAddresses,
    NodeFirewall,
    NodePortRange,
    OverlayPort,
)

TABLE = "inet fairlead-node-firewall"
_FAMILIES = {4: "ip", 6: "ip6"}
_DOCKER_INTERFACES = ("docker0", "br-*")
_DOCKER_NETWORKS = (IPv4Network("172.16.0.0/12"), IPv4Network("192.168.0.0/16"))
"""Docker's default address pools. A host's uplink can also be a bridge whose name starts with "br-"."""
_ACCEPT_LOCAL_AND_REPLIES = ('iifname "lo" accept', "ct direction reply accept")


def render_rules(firewall: NodeFirewall, addresses: NodeAddresses) -> str:
    """Return the body of the table."""
    etcd_hosts = [ip_network(address) for address in addresses.etcd_hosts]
    chains: dict[str, Iterable[str]] = {}
    incoming: list[str] = []
    forwarded: list[str] = []

    if overlay := firewall.overlay:
        incoming.append(f"udp dport {overlay.number} goto overlay")
        chains["overlay"] = _render_overlay_chain(overlay)
        if not overlay.authenticates:
            forwarded.append(f"udp dport {overlay.number} jump pods_to_overlay")
            chains["pods_to_overlay"] = _render_pods_to_overlay_chain()
    if span := firewall.node_ports:
        incoming.append(_render_node_port_jump(span))
        forwarded.append(_render_node_port_jump(span))
        chains["node_ports"] = _render_client_chain(span.networks, allows_pods=True)
    for port in firewall.ports:
        name = f"{port.protocol}_{port.number}"
        incoming.append(f"{_render_port_match(port)} goto {name}")
        networks = (*port.networks, *etcd_hosts) if port.allows_etcd_hosts else port.networks
        chains[name] = _render_client_chain(networks, port.allows_pods)
    if firewall.remote_ports:
        numbers = format_set(number for _, number in firewall.remote_ports)
        hosts = format_set(address for address, _ in firewall.remote_ports)
        forwarded.append(f"tcp dport {numbers} ip daddr {hosts} ip saddr @pods4 ct direction original counter drop")

    chains["input"] = ("type filter hook input priority filter - 10", *incoming)
    if forwarded:
        chains["forward"] = ("type filter hook forward priority filter - 10", "ct state established accept", *forwarded)
    blocks = [*_render_node_sets(addresses.nodes)]
    blocks += _render_cidr_sets("trusted", firewall.trusted)
    blocks += _render_cidr_sets("pods", firewall.pods)
    blocks += (render_block(f"chain {name}", rules) for name, rules in chains.items())
    return "".join(blocks)


def _render_port_match(port: FilteredPort) -> str:
    destination = f" ip daddr {port.address}" if port.address else ""
    return f"{port.protocol} dport {port.number}{destination}"


def _render_client_chain(networks: Collection[Cidr], allows_pods: bool) -> Iterator[str]:
    """Yield the rules that drop all but the permitted clients. The host's Docker containers count as pods."""
    yield from _ACCEPT_LOCAL_AND_REPLIES
    yield from _match_set("saddr", "nodes", "accept")
    yield from _match_set("saddr", "trusted", "accept")
    if allows_pods:
        yield from _match_set("saddr", "pods", "accept")
        yield from (f'iifname "{name}" ip saddr {format_set(_DOCKER_NETWORKS)} accept' for name in _DOCKER_INTERFACES)
    for version, family in _FAMILIES.items():
        if merged := _merge_cidrs(networks, version):
            yield f"{family} saddr {format_set(merged)} accept"
    yield "counter drop"


def _render_overlay_chain(overlay: OverlayPort) -> Iterator[str]:
    """Yield the rules for the overlay's port. The nodes come first, because all pod traffic passes these rules."""
    for address in overlay.addresses:
        family = _FAMILIES[address.version]
        yield f"{family} daddr {address} {family} saddr @nodes{address.version} accept"
    if not overlay.addresses:
        yield from _match_set("saddr", "nodes", "accept")
    yield from _ACCEPT_LOCAL_AND_REPLIES
    # Pods are never trusted, because they could forge the packets of other pods.
    yield from _match_set("saddr", "pods", "counter drop")
    yield from _match_set("saddr", "trusted", "accept")
    yield "counter drop"


def _render_pods_to_overlay_chain() -> Iterator[str]:
    """Yield the rules that keep pods from sending to the overlay's port of other nodes, disguised as their own node."""
    yield "ct direction reply return"
    yield from _match_set("daddr", "pods", "return")
    for version, family in _FAMILIES.items():
        for name in ("nodes", "trusted"):
            yield f"{family} saddr @pods{version} {family} daddr @{name}{version} counter drop"


def _render_node_port_jump(span: NodePortRange) -> str:
    """Return the rule that selects NodePorts by their destination NAT, so that it never matches a port of the host."""
    ports = f"{span.first}-{span.last}"
    return f"ct status dnat meta l4proto {{ tcp, udp, sctp }} ct original proto-dst {ports} jump node_ports"


def _match_set(field: str, name: str, action: str) -> Iterator[str]:
    """Yield a rule for each IP family that takes an action if an address field is in the named set."""
    return (f"{family} {field} @{name}{version} {action}" for version, family in _FAMILIES.items())


def _render_node_sets(addresses: Collection[Address]) -> Iterator[str]:
    """Yield the nodes' set for each IP family. A set without intervals is a hash table, which is faster to search."""
    for version in _FAMILIES:
        yield _render_set("nodes", version, [address for address in addresses if address.version == version])


def _render_cidr_sets(name: str, cidrs: Collection[Cidr]) -> Iterator[str]:
    """Yield a set of CIDRs for each IP family."""
    return (_render_set(name, version, _merge_cidrs(cidrs, version), "flags interval") for version in _FAMILIES)


def _render_set(name: str, version: int, elements: Collection[object], flags: str = "") -> str:
    """Return the definition of a named set.

    It uses `typeof`, because a set that this `nft` declares with `type` crashes versions before 1.1.2 on the host.
    """
    content = f"elements = {format_set(elements)}" if elements else ""
    return render_block(f"set {name}{version}", (f"typeof {_FAMILIES[version]} saddr", flags, content))


def _merge_cidrs(cidrs: Iterable[Cidr], version: int) -> list[Cidr]:
    """Return the CIDRs of one IP family without overlaps, which `nft` rejects."""
    selected: list[Any] = [cidr for cidr in cidrs if cidr.version == version]
    return list(collapse_addresses(selected))
