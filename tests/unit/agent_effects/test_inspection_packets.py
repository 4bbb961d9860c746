"""Which packets real firewall configurations block, and that the suggested fixes work."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from fairlead_agent.inspection.network import HostNetwork
from fairlead_agent.inspection.packets import FirewallTester
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan.validation.preflight.firewall import check_firewall, list_required_packets
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer
from fairlead_testing.planner.preflight import build_case
from fairlead_wire.protocol.inspection import VRRP, Packet, Stopped

FILTERS = Path(__file__).parent / "packet_filters"
"""Rules written by ufw 0.36.2 and firewalld 2.3.1 on Debian 13, before and after the `firewall` check's remedy."""
NODE_ADDRESS, POD_CIDR = "172.17.0.2", "10.244.0.0/16"
POD_TO_POD, DNS = Packet(POD_CIDR), Packet(POD_CIDR, "udp", 53)
OVERLAY, KUBELET = Packet("172.17.0.3", "udp", 8472), Packet("172.17.0.3", "tcp", 10250)
PACKETS = (POD_TO_POD, DNS, OVERLAY, KUBELET)
RED_HAT_RULES = """\
*filter
:INPUT ACCEPT [0:0]
:FORWARD ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
-A FORWARD -j REJECT --reject-with icmp-host-prohibited
COMMIT
"""
NETWORK_POLICY_RULES = """\
*mangle
:FAIRLEAD-FENCE - [0:0]
:FAIRLEAD-FENCE-FROM - [0:0]
-A INPUT -j FAIRLEAD-FENCE
-A FORWARD -j FAIRLEAD-FENCE
-A FAIRLEAD-FENCE -s 10.244.0.0/24 -j FAIRLEAD-FENCE-FROM
-A FAIRLEAD-FENCE-FROM -j NFQUEUE --queue-num 7074
COMMIT
"""
CUSTOM_RULES = """\
table inet filter {{
  chain input {{ type filter hook input priority 0; policy drop; iif lo accept; {input} }}
  chain forward {{ type filter hook forward priority 0; policy drop; {forward} }}
}}
"""


@pytest.fixture
def server(network: tuple[str, ...]) -> tuple[str, ...]:
    """The prefix that runs a command on a server with the node's address."""
    script = f"ip link add eth0 type veth peer name far; ip address add {NODE_ADDRESS}/16 dev eth0; ip link set eth0 up"
    _run(network, "sh", "-ec", script)
    return network


def _run(network: tuple[str, ...], *argv: str, stdin: str = "") -> str:
    result = subprocess.run((*network, *argv), input=stdin, capture_output=True, text=True, timeout=20, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def _map_packets_to_chains(blocked: tuple[Stopped, ...]) -> dict[Packet, str]:
    return {entry.packet: f"{entry.author}: {entry.chain}" for entry in blocked}


async def test_server_without_rules_blocks_nothing(server: tuple[str, ...]) -> None:
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS) == ()
    assert _run(server, "nft", "list", "ruleset") == ""


@pytest.mark.parametrize("backend", ["iptables-nft", "iptables-legacy"])
async def test_ufw_blocks_input_until_ports_are_opened(server: tuple[str, ...], backend: str) -> None:
    _run(server, f"{backend}-restore", stdin=(FILTERS / "ufw.rules").read_text())
    before = _run(server, f"{backend}-save", "-t", "filter")
    blocked = _map_packets_to_chains(await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS))
    assert blocked == dict.fromkeys((DNS, OVERLAY, KUBELET), "ufw: INPUT")
    assert _list_rules(_run(server, f"{backend}-save", "-t", "filter")) == _list_rules(before), (
        "the server's own were touched"
    )
    _run(server, f"{backend}-restore", stdin=(FILTERS / "ufw_opened.rules").read_text())
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS) == ()


async def test_firewalld_blocks_all_traffic_until_opened(server: tuple[str, ...]) -> None:
    _run(server, "nft", "-f", "-", stdin=_read_without_owner_flag(FILTERS / "firewalld.nft"))
    blocked = _map_packets_to_chains(await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS))
    assert blocked == {
        POD_TO_POD: "firewalld: inet firewalld filter_FORWARD",
        **dict.fromkeys((DNS, OVERLAY, KUBELET), "firewalld: inet firewalld filter_INPUT"),
    }
    _run(server, "nft", "-f", "-", stdin=f"flush ruleset\n{_read_without_owner_flag(FILTERS / 'firewalld_opened.nft')}")
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS) == ()


async def test_final_forward_reject_rule_is_not_reported(server: tuple[str, ...]) -> None:
    """The agent accepts pod traffic before that rule."""
    _run(server, "iptables-nft-restore", stdin=RED_HAT_RULES)
    blocked = _map_packets_to_chains(await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS))
    assert blocked == dict.fromkeys((DNS, OVERLAY, KUBELET), "iptables: INPUT")


async def test_network_policy_rules_are_not_reported(server: tuple[str, ...]) -> None:
    """They queue the packets of unknown pods, and the test packets are from the first node's pod CIDR."""
    _run(server, "iptables-nft-restore", stdin=NETWORK_POLICY_RULES)
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS) == ()


async def test_custom_rules_are_named_by_their_chain(server: tuple[str, ...]) -> None:
    _run(server, "nft", "-f", "-", stdin=CUSTOM_RULES.format(input="", forward=""))
    _run(server, "iptables-nft-restore", stdin=RED_HAT_RULES)
    blocked = await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, (POD_TO_POD, OVERLAY))
    assert set(blocked) == {
        Stopped(OVERLAY, "iptables", "INPUT"),
        Stopped(POD_TO_POD, "nftables", "inet filter forward"),
        Stopped(OVERLAY, "nftables", "inet filter input"),
    }
    opened_rules = CUSTOM_RULES.format(
        input="ip saddr 172.17.0.3 accept;", forward=f"ip saddr {POD_CIDR} accept; ip daddr {POD_CIDR} accept;"
    )
    _run(server, "nft", "-f", "-", stdin=f"flush ruleset\n{opened_rules}")
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, (POD_TO_POD, OVERLAY)) == ()


async def test_open_ports_do_not_allow_vrrp(server: tuple[str, ...]) -> None:
    vrrp = Packet("172.17.0.3", VRRP)
    rules = CUSTOM_RULES.format(input="meta l4proto { tcp, udp } accept;", forward="accept;")
    _run(server, "nft", "-f", "-", stdin=rules)
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, (*PACKETS, vrrp)) == (
        Stopped(vrrp, "nftables", "inet filter input"),
    )
    _run(server, "nft", "add", "rule", "inet", "filter", "input", "ip protocol 112 ip ttl 255 accept")
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, (*PACKETS, vrrp)) == ()


@pytest.mark.parametrize(
    ("load", "rules", "ports"),
    [
        ("ip6tables-nft-restore", RED_HAT_RULES.replace("icmp-host", "icmp6-adm"), {8472}),
        ("nft -f -", CUSTOM_RULES.format(input="ip protocol udp accept;", forward=""), {0, 8472}),
    ],
    ids=["ip6tables", "nftables"],
)
async def test_ipv6_is_blocked_until_the_suggested_fix_runs(
    server: tuple[str, ...], load: str, rules: str, ports: set[int]
) -> None:
    address, peers = "fd00:1::2", [ClusterPeer("172.17.0.3", NodeRole.WORKER, "fd00:1::3")]
    settings = Network(pods=[POD_CIDR, "fd00:244::/56"])
    packets = list_required_packets(settings, NodeRole.WORKER, peers)
    _run(server, "ip", "address", "add", f"{address}/64", "dev", "eth0")
    _run(server, *load.split(), stdin=rules)
    # This table drops packets with a wrong checksum or reverse path, as firewalld does.
    strict = "type filter hook prerouting priority 0; ct state invalid drop; fib saddr . iif oif missing drop;"
    _run(server, "nft", f"table ip6 strict {{ chain first {{ {strict} }}; }}")
    blocked = await FirewallTester(server).find_blocked_packets(address, packets)
    assert {entry.packet.port for entry in blocked} == ports
    routes = await HostNetwork(server).list_routes(with_ipv6=True)
    [issue] = check_firewall(
        build_case(network=settings, ipv6_address=address, stopped=blocked, routes=routes, neighbours=peers)
    )
    assert "fd00:1::/64" in issue.remedy
    _run(server, "sh", "-ec", issue.remedy.split("`")[1])
    assert await FirewallTester(server).find_blocked_packets(address, packets) == ()


async def test_network_policies_of_another_cni_are_not_reported(server: tuple[str, ...]) -> None:
    rules = "*filter\n:KUBE-POD-FW-A - [0:0]\n-A INPUT -s 10.244.0.2 -j KUBE-POD-FW-A\n-A KUBE-POD-FW-A -j DROP\n"
    _run(server, "iptables-nft-restore", stdin=f"{rules}COMMIT\n")
    assert await FirewallTester(server).find_blocked_packets(NODE_ADDRESS, PACKETS) == ()


def _read_without_owner_flag(file: Path) -> str:
    """Read an nftables ruleset without the `owner` flag, which ties a table to the process that loads it."""
    return file.read_text().replace("flags owner,persist", "")


def _list_rules(saved: str) -> list[str]:
    return [line for line in saved.splitlines() if line.startswith("-A")]
