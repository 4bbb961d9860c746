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
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.inspection.rules import FirewallRuleSet, read_host_rule_sets
from fairlead_agent.inspection.timeouts import scale_timeout
from fairlead_agent.pod_network.namespace import create_namespace
from fairlead_wire.protocol.inspection import VRRP, Packet, Stopped

SOURCE_PORT = 40000
"""The source port of all test packets."""
_UDP, _TCP, _VRRP, _SYN = 17, 6, 112, 0x02
_TIME_TO_LIVE = 255  # VRRP requires this value, and firewall rules may check it.

STEP_TIMEOUT_SECONDS = 2.0
"""The timeout for each step of a test. Most steps take a few milliseconds."""
EXTERNAL_ADDRESS = IPv4Address("192.0.2.1")
"""A documentation address (RFC 5737)."""
FORWARDED_SERVICE = ("tcp", 443)
IP_FORWARD_FILE = Path("/proc/sys/net/ipv4/ip_forward")
_MAC_ADDRESS = "02:00:00:00:00:01"
_ETH_P_IP = 0x0800
_RECORDING_TABLE = """\
table inet fairlead-trial {
  set entered { typeof ip id; flags dynamic; size 65535; }
  set passed { typeof ip id; flags dynamic; size 65535; }
  chain first { type filter hook prerouting priority -2147483648; update @entered { ip id }; }
  chain taken { type filter hook input priority 2147483647; update @passed { ip id }; }
  chain forwarded { type filter hook forward priority 2147483647; update @passed { ip id }; }
}
"""


@dataclass(frozen=True)
class NodeTopology:
    """The network layout of a future node: its primary interface, its address and the cluster's pod CIDR."""

    interface: str
    address: IPv4Address
    pod_cidr: IPv4Network

    @property
    def links(self) -> Mapping[IPv4Address, str]:
        """The ingress interface by address for two local pods and one remote pod.

        Packets from other addresses arrive on the primary interface.
        """
        return {self.pod_cidr[2]: "vethfairlead0", self.pod_cidr[3]: "vethfairlead1", self.pod_cidr[-3]: "flannel.1"}

    def list_flows(self, packet: Packet) -> tuple[tuple[IPv4Address, IPv4Address], ...]:
        """Return the source and destination IPs that the firewall must all let pass for `packet` to be allowed."""
        local_pod, neighbor_pod, remote_pod = self.links
        if not packet.is_forwarded:
            return ((local_pod if "/" in packet.source else IPv4Address(packet.source), self.address),)
        return (
            (local_pod, neighbor_pod),
            (local_pod, remote_pod),
            (remote_pod, local_pod),
            (local_pod, EXTERNAL_ADDRESS),
        )


class FirewallTester:
    """Finds cluster traffic that the host's firewall would block.

    `prefix` is the command prefix that enters the host's network namespace, if the agent is not already in it.
    """

    def __init__(self, prefix: tuple[str, ...] = ()) -> None:
        self._prefix = prefix

    async def find_blocked_packets(self, address: str, packets: Sequence[Packet]) -> tuple[Stopped, ...]:
        """Return the packets that the firewall would block on a node with this address. Raises HostFailure."""
        pod_cidr = next((packet.source for packet in packets if "/" in packet.source), "")
        if not pod_cidr:
            return ()
        if not address:
            raise HostFailure("the node's IP address is unknown")
        topology = NodeTopology(await self._find_interface(address), IPv4Address(address), IPv4Network(pod_cidr))
        rule_sets = await read_host_rule_sets(self._prefix, pod_cidr)
        results = await asyncio.gather(
            *(_test_rule_set(item, topology, packets) for item in rule_sets), return_exceptions=True
        )
        blocked = tuple(
            blocked_packet for item in results if not isinstance(item, BaseException) for blocked_packet in item
        )
        if not blocked:
            for failure in results:
                if isinstance(failure, BaseException):
                    raise failure
        return blocked

    async def _find_interface(self, address: str) -> str:
        """Return the name of the interface that has `address`. Raises HostFailure if there is none."""
        output = await run_checked((*self._prefix, "ip", "-j", "-4", "address", "show", "to", address))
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
        await namespace.run(lambda: IP_FORWARD_FILE.write_text("1"))
        for program, text in (*rules.loads, (("nft", "-f", "-"), _RECORDING_TABLE)):
            await run_checked((*nsenter, *program), text, scale_timeout(STEP_TIMEOUT_SECONDS))
        await namespace.run(lambda: _inject_packets(topology, test_packets))
        passed = await _read_passed_marks(nsenter, len(test_packets))
    finally:
        namespace.close()
    blocked = dict.fromkeys(packet for mark, (packet, _, _) in enumerate(test_packets, 1) if mark not in passed)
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
        f"address add {topology.address}/32 dev {topology.interface}",
        f"route add default dev {topology.interface}",
    ]
    lines += [f"route add {address} dev {name}" for address, name in topology.links.items()]
    return "\n".join(lines)


def _name_veth_peers(topology: NodeTopology) -> Mapping[str, str]:
    """Return the name of the veth peer for each interface of the simulated node in a firewall test."""
    return {name: f"fairlead{index}" for index, name in enumerate((topology.interface, *topology.links.values()))}


def _inject_packets(topology: NodeTopology, test_packets: Iterable[tuple[Packet, IPv4Address, IPv4Address]]) -> None:
    """Send the test packets, each with its position from 1 as its IP identification."""
    peers = _name_veth_peers(topology)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sock:
        for mark, (packet, source, target) in enumerate(test_packets, 1):
            protocol, port = FORWARDED_SERVICE if packet.is_forwarded else (packet.protocol, packet.port)
            peer = peers[topology.links.get(source, topology.interface)]
            content = build_packet(mark, source, target, protocol, port)
            sock.sendto(content, (peer, _ETH_P_IP, 0, 0, bytes.fromhex(_MAC_ADDRESS.replace(":", ""))))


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


def build_packet(mark: int, source: IPv4Address, target: IPv4Address, protocol: str, port: int) -> bytes:
    """Build an IPv4 packet whose identification field (RFC 791) is `mark`, so that it can be recognized later.

    `protocol` is the protocol name of a `Packet`.
    """
    protocol_number, body = {
        "udp": (_UDP, _build_udp_datagram(port)),
        "tcp": (_TCP, _build_tcp_syn(source, target, port)),
        VRRP: (_VRRP, bytes(12)),  # No firewall inspects the payload.
    }[protocol]
    header_fields = (0x45, 0, 20 + len(body), mark, 0, _TIME_TO_LIVE, protocol_number)
    header = struct.pack("!BBHHHBBxx4s4s", *header_fields, source.packed, target.packed)
    return header[:10] + _compute_checksum(header) + header[12:] + body


def _build_udp_datagram(port: int) -> bytes:
    """Build an empty UDP datagram without a checksum, which is optional in UDP."""
    return struct.pack("!HHHH", SOURCE_PORT, port, 8, 0)


def _build_tcp_syn(source: IPv4Address, target: IPv4Address, port: int) -> bytes:
    body = struct.pack("!HHIIBBHxxxx", SOURCE_PORT, port, 1, 0, 5 << 4, _SYN, 1024)
    pseudo_header = struct.pack("!4s4sHH", source.packed, target.packed, _TCP, len(body))
    return body[:16] + _compute_checksum(pseudo_header + body) + body[18:]


def _compute_checksum(data: bytes) -> bytes:
    """Compute the Internet checksum (RFC 1071)."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!H", ~total & 0xFFFF)
