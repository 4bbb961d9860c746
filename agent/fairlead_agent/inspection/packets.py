"""Tests whether the host's firewall allows cluster traffic, by sending packets through copies of its rules.

Each copy is loaded into a temporary network namespace whose interfaces are named like those that the node has or will
have. A final chain records the packets that reach it. The kernel itself thus evaluates the rules, and the host is not
changed.
"""

from __future__ import annotations

import asyncio
import json
import socket
import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from string import Template

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.inspection.rules import FirewallRuleSet, read_host_rule_sets
from fairlead_agent.pod_network.namespace import create_namespace
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.protocol.inspection import VRRP, Packet, Stopped
from fairlead_wire.protocol.overlays import VXLAN, WIREGUARD, Overlay

Address = IPv4Address | IPv6Address
FIRST_MARK = 40000
"""Test packets are numbered from here. A packet's mark is its source port and, in IPv4, its identification."""
_UDP = 17
_TCP = 6
_VRRP = 112
_SYN = 0x02
_TIME_TO_LIVE = 255  # VRRP requires this value, and firewall rules may check it.

STEP_TIMEOUT_SECONDS = 2.0
"""The timeout for each step of a test. Most steps take a few milliseconds."""
EXTERNAL_ADDRESSES = {4: ip_address("192.0.2.1"), 6: ip_address("2001:db8:ffff::1")}
"""Documentation addresses (RFC 5737, RFC 3849)."""
FORWARDED_SERVICE = ("tcp", 443)
FORWARDING_FILES = {4: Path("/proc/sys/net/ipv4/ip_forward"), 6: Path("/proc/sys/net/ipv6/conf/all/forwarding")}
_MAC_ADDRESS = "02:00:00:00:00:01"
_ETHER_TYPES = {4: 0x0800, 6: 0x86DD}
_RECORDING_TABLE = Template("""\
table inet fairlead-trial {
  set entered { typeof $mark; flags dynamic; size 65535; }
  set passed { typeof $mark; flags dynamic; size 65535; }
  chain first { type filter hook prerouting priority -2147483648; $match update @entered { $mark }; }
  chain taken { type filter hook input priority 2147483647; $match update @passed { $mark }; }
  chain forwarded { type filter hook forward priority 2147483647; $match update @passed { $mark }; }
}
""")
_RECORDING_TABLES = {
    4: _RECORDING_TABLE.substitute(mark="ip id", match=""),
    # The kernel sends ICMPv6 packets of its own on new interfaces.
    6: _RECORDING_TABLE.substitute(mark="th sport", match="meta l4proto { tcp, udp }"),
}


@dataclass(frozen=True)
class NodeTopology:
    """The network layout of a future node: its primary interface, its address and the cluster's pod CIDR."""

    interface: str
    address: Address
    pod_cidr: IPv4Network | IPv6Network
    overlay: Overlay = VXLAN

    @property
    def links(self) -> Mapping[Address, str]:
        """The ingress interface by address for two local pods and one remote pod.

        Packets from other addresses arrive on the primary interface.
        """
        overlay = self.overlay.get_interface(self.address.version)
        return {self.pod_cidr[2]: "vethfairlead0", self.pod_cidr[3]: "vethfairlead1", self.pod_cidr[-3]: overlay}

    def list_flows(self, packet: Packet) -> tuple[tuple[Address, Address], ...]:
        """Return the source and destination IPs that the firewall must all let pass for `packet` to be allowed."""
        local_pod, neighbor_pod, remote_pod = self.links
        if not packet.is_forwarded:
            return ((local_pod if "/" in packet.source else ip_address(packet.source), self.address),)
        return (
            (local_pod, neighbor_pod),
            (local_pod, remote_pod),
            (remote_pod, local_pod),
            (local_pod, EXTERNAL_ADDRESSES[self.address.version]),
        )


class FirewallTester:
    """Finds cluster traffic that the host's firewall would block.

    `prefix` is the command prefix that enters the host's network namespace, if the agent is not already in it.
    """

    def __init__(self, prefix: tuple[str, ...] = ()) -> None:
        self._prefix = prefix

    async def find_blocked_packets(self, address: str, packets: Sequence[Packet]) -> tuple[Stopped, ...]:
        """Return the packets of the node address's family that the firewall would block. Raises HostFailure."""
        overlay = WIREGUARD if any(packet.port == WIREGUARD.port for packet in packets) else VXLAN
        packets = [packet for packet in packets if packet.version == (6 if ":" in address else 4)]
        pod_cidr = next((packet.source for packet in packets if "/" in packet.source), "")
        if not pod_cidr:
            return ()
        if not address:
            raise HostFailure("the node's IP address is unknown")
        interface = await self._find_interface(address)
        topology = NodeTopology(interface, ip_address(address), ip_network(pod_cidr), overlay)
        rule_sets = await read_host_rule_sets(self._prefix, pod_cidr)
        results = await asyncio.gather(
            *(_test_rule_set(item, topology, packets) for item in rule_sets), return_exceptions=True
        )
        blocked: list[Stopped] = []
        failures = []
        for result in results:
            if isinstance(result, BaseException):
                failures.append(result)
            else:
                blocked.extend(result)
        # A blocked packet is certain even if another rule set could not be tested.
        if failures and not blocked:
            raise failures[0]
        return tuple(blocked)

    async def _find_interface(self, address: str) -> str:
        """Return the name of the interface that has `address`. Raises HostFailure if there is none."""
        output = await run_checked((*self._prefix, "ip", "-j", "address", "show", "to", address))
        names = [str(interface["ifname"]) for interface in json.loads(output or "[]") if interface.get("addr_info")]
        if not names:
            raise HostFailure(f"no network interface on this node has the IP address {address}")
        return names[0]


async def _test_rule_set(
    rules: FirewallRuleSet, topology: NodeTopology, packets: Sequence[Packet]
) -> tuple[Stopped, ...]:
    """Load one rule set into a temporary network namespace and return the packets that it blocks."""
    test_packets = [(packet, *flow) for packet in packets for flow in topology.list_flows(packet)]
    namespace = await create_namespace()
    nsenter = ("nsenter", f"--net={namespace.path}")
    try:
        await run_checked(
            (*nsenter, "ip", "-batch", "-"), _build_link_commands(topology), scale_timeout(STEP_TIMEOUT_SECONDS)
        )
        await namespace.run(lambda: FORWARDING_FILES[topology.address.version].write_text("1"))
        for program, text in (*rules.loads, (("nft", "-f", "-"), _RECORDING_TABLES[topology.address.version])):
            await run_checked((*nsenter, *program), text, scale_timeout(STEP_TIMEOUT_SECONDS))
        await namespace.run(lambda: _inject_packets(topology, test_packets))
        passed = await _read_passed_marks(nsenter, len(test_packets))
    finally:
        namespace.close()
    blocked = dict.fromkeys(
        packet for mark, (packet, _, _) in enumerate(test_packets, FIRST_MARK) if mark not in passed
    )
    return tuple(
        Stopped(packet, rules.author, rules.chains.get("forward" if packet.is_forwarded else "input", ""))
        for packet in blocked
    )


def _build_link_commands(topology: NodeTopology) -> str:
    """Return the `ip -batch` input that creates the topology's interfaces as veth pairs, with ARP disabled.

    Test packets are injected into the peer of each pair.
    """
    lines = ["link set lo up"]
    for name, peer in _name_veth_peers(topology).items():
        lines += [
            f"link add name {name} address {_MAC_ADDRESS} type veth peer name {peer}",
            f"link set {name} arp off up",
            f"link set {peer} up",
        ]
    lines += [
        f"address add {topology.address} dev {topology.interface}",
        f"route add {'default' if topology.address.version == 4 else '::/0'} dev {topology.interface}",
    ]
    lines += [f"route add {address} dev {name}" for address, name in topology.links.items()]
    return "\n".join(lines)


def _name_veth_peers(topology: NodeTopology) -> Mapping[str, str]:
    """Return the name of the veth peer for each interface of the simulated node in a firewall test."""
    return {name: f"fairlead{index}" for index, name in enumerate((topology.interface, *topology.links.values()))}


def _inject_packets(topology: NodeTopology, test_packets: Iterable[tuple[Packet, Address, Address]]) -> None:
    """Send the test packets, each with its own mark."""
    peers = _name_veth_peers(topology)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sock:
        for mark, (packet, source, target) in enumerate(test_packets, FIRST_MARK):
            protocol, port = FORWARDED_SERVICE if packet.is_forwarded else (packet.protocol, packet.port)
            peer = peers[topology.links.get(source, topology.interface)]
            content = build_packet(mark, source, target, protocol, port)
            sock.sendto(
                content, (peer, _ETHER_TYPES[source.version], 0, 0, bytes.fromhex(_MAC_ADDRESS.replace(":", "")))
            )


async def _read_passed_marks(nsenter: tuple[str, ...], count: int) -> frozenset[int]:
    """Wait until all test packets have entered the firewall, and return the marks of those that passed."""
    async with asyncio.timeout(scale_timeout(STEP_TIMEOUT_SECONDS)):
        while True:
            output = json.loads(await run_checked((*nsenter, "nft", "-j", "list", "table", "inet", "fairlead-trial")))
            sets = (entry["set"] for entry in output["nftables"] if "set" in entry)
            marks_by_set = {nft_set["name"]: nft_set.get("elem", []) for nft_set in sets}
            if len(marks_by_set["entered"]) == count:
                return frozenset(marks_by_set["passed"])
            await asyncio.sleep(0.01)


def build_packet(mark: int, source: Address, target: Address, protocol: str, port: int) -> bytes:
    """Build an IPv4 or IPv6 packet that can be recognized later by `mark`.

    `protocol` is the protocol name of a `Packet`.
    """
    protocol_number = {"udp": _UDP, "tcp": _TCP, VRRP: _VRRP}[protocol]
    # No firewall inspects the payload of VRRP.
    body = bytes(12) if protocol == VRRP else _build_segment(source, target, protocol_number, mark, port)
    if source.version == 6:
        header = struct.pack("!IHBB", 6 << 28, len(body), protocol_number, _TIME_TO_LIVE)
        return header + source.packed + target.packed + body
    header_fields = (0x45, 0, 20 + len(body), mark, 0, _TIME_TO_LIVE, protocol_number)
    header = struct.pack("!BBHHHBBxx4s4s", *header_fields, source.packed, target.packed)
    return header[:10] + _compute_checksum(header) + header[12:] + body


def _build_segment(source: Address, target: Address, protocol: int, source_port: int, port: int) -> bytes:
    """Build an empty UDP datagram or a TCP SYN. The pseudo-headers of both IP versions have the same checksum."""
    if protocol == _UDP:
        body = struct.pack("!HHHxx", source_port, port, 8)
        offset = 6
    else:
        body = struct.pack("!HHIIBBHxxxx", source_port, port, 1, 0, 5 << 4, _SYN, 1024)
        offset = 16
    pseudo_header = source.packed + target.packed + struct.pack("!HH", protocol, len(body))
    return body[:offset] + _compute_checksum(pseudo_header + body) + body[offset + 2 :]


def _compute_checksum(data: bytes) -> bytes:
    """Compute the Internet checksum (RFC 1071)."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!H", ~total & 0xFFFF)
