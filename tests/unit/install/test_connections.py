"""Connections are tested before an installation, and the advice covers all traffic that a firewall blocks."""

import shlex
import subprocess
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.install import checks, hosts
from fairlead_cli.install.connections import Topology, check_controller_access, find_blocked_traffic
from fairlead_cli.install.firewalls import Firewalld, Ufw
from fairlead_cli.install.spec import render_spec
from fairlead_cli.render.errors import format_error
from fairlead_controller.api.actions import preflight
from fairlead_controller.model.addons import MONITORING
from fairlead_testing.install_servers import build_server, parse_firewall_advice
from fairlead_testing.planner.spec_text import parse_config
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.inspection import Packet

PODS, WORKSTATION = "10.244.0.0/16", "198.51.100.7"
UFW = 'firewall=ufw\nDEFAULT_INPUT_POLICY="DROP"\n### tuple ### allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 OpenSSH - in\n'
ALLOW_PODS = f"### tuple ### allow any any 0.0.0.0/0 any {PODS} in\n"
ZONES = """\
internal (active)
  target: default
  interfaces: eth1
  sources:
  ports: 2379-2380/tcp
  source-ports: 6443/tcp
  rich rules:
\trule family="ipv4" source address="192.0.2.2" port port="8472" protocol="udp" accept

public (default, active)
  target: default
  interfaces: eth0
  ports: 6443/tcp

trusted (active)
  target: ACCEPT
  sources: ipset:office 10.244.0.0/16
"""


def create_server(number, settings="", unreachable=()):
    def read(function, *arguments):
        if function == "print_network":
            return f"interface={'eth1' if arguments[0].startswith('10.') else 'eth0'}\n{settings}"
        if function == "find_source_address":
            return f"{arguments[0].rpartition('.')[0]}.{number}"
        return "\n".join(endpoint for endpoint in arguments if endpoint.startswith(unreachable))

    host = Mock(read=read, local_address="", client_address=WORKSTATION, has_jump_host=lambda: False)
    host.name = f"web-{number}"
    return build_server(number, host)


def check_new_fleet(servers, extra=""):
    spec = render_spec("main", "v1.37.2", servers) + extra
    return find_blocked_traffic(servers, Topology("192.0.2.1", parse_config(spec) if spec else None), servers[0])


def list_ufw_rules(failures):
    """Return the protocol, source and ports of each advised rule by server."""
    with pytest.raises(Refused) as raised:
        checks.require_no_failures(failures)
    advice = parse_firewall_advice(format_error(raised.value), "ufw")
    return {name: {" ".join(line.split()[i] for i in (4, 6, 10)) for line in lines} for name, lines in advice.items()}


def test_advice_opens_only_the_ports_of_each_role():
    servers = [create_server(number, UFW, "192.") for number in (1, 2)]
    assert list_ufw_rules(check_new_fleet(servers)) == {
        "web-1": {
            f"udp {PODS} 53",
            f"tcp {PODS} 53,6443,10250",
            "udp 192.0.2.2 8472",
            "tcp 192.0.2.2 6443,7070,7071,7072,10250",
            f"tcp {WORKSTATION} 6443,7071",
        },
        "web-2": {
            f"udp {PODS} 53",
            f"tcp {PODS} 53,10250",
            "udp 192.0.2.1 8472",
            "tcp 192.0.2.1 7070,7071,7072,7073,10250",
            "tcp 198.51.100.7 7071",
        },
    }


def test_advice_opens_the_metrics_ports_of_exposed_components():
    servers = [create_server(number, UFW, "192.") for number in (1, 2)]
    rules = list_ufw_rules(check_new_fleet(servers, "  monitoring: {exposeComponents: true}\n"))
    assert f"tcp {PODS} 53,2381,6443,9153,10249,10250,10257,10259" in rules["web-1"]
    assert {f"tcp {PODS} 53,9153,10249,10250", "tcp 192.0.2.1 7070,7071,7072,7073,9153,10249,10250"} <= rules["web-2"]


def test_firewall_of_a_member_is_checked_when_components_are_exposed_later(monkeypatch):
    monkeypatch.setattr(preflight, "needs_conversion", lambda *_: False)
    plan = Mock(new_addons={MONITORING}, new_addresses=())
    assert "firewall" in preflight._choose_checks(plan, Mock(claimed=True, kubelet_sees_image=False))


def test_advice_covers_every_server_of_a_large_cluster():
    rules = list_ufw_rules(check_new_fleet([create_server(number, UFW, "192.") for number in range(1, 21)]))
    assert {
        "tcp 192.0.2.3 2379,2380,6443,7070,7071,7072,7073,10250",
        "tcp 192.0.2.20 6443,7070,7071,7072,7073,10250",
    } <= rules["web-2"]


def test_single_server_must_accept_the_pods_of_its_spec_but_not_the_workstation():
    servers = [create_server(1, UFW + ALLOW_PODS)]
    assert check_new_fleet(servers) == []
    rules = list_ufw_rules(check_new_fleet(servers, "  network: {pods: 10.50.0.0/16}\n"))
    assert "udp 10.50.0.0/16 53" in rules["web-1"]


def test_server_of_a_restored_controller_must_accept_the_workstation():
    assert list(check_controller_access(create_server(1))) == []
    assert list_ufw_rules(check_controller_access(create_server(1, UFW))) == {"web-1": {f"tcp {WORKSTATION} 7071"}}


def test_traffic_that_another_firewall_blocks_is_listed():
    [failure] = check_new_fleet([create_server(1), create_server(2, unreachable="192.0.2.1/7071")])
    assert failure.server.host.name == "web-1"
    assert "192.0.2.2: TCP 7071" in failure.message
    assert "192.0.2.2: UDP 8472" in failure.message


@pytest.mark.parametrize(("state", "etcd", "count"), [("REACHABLE", "", 3), ("UNREACHABLE", "2379,2380,", 2)])
def test_running_nodes_must_accept_a_worker_or_a_replacement(state, etcd, count):
    spec = render_spec("main", "v1.37.2", [build_server(number) for number in (1, 2, 3)])
    members = [
        nodes_pb2.Node(name=f"nodes/web-{n}", address=f"192.0.2.{n}", role="control-plane", state=f"NODE_STATE_{own}")
        for n, own in enumerate(("REACHABLE", "REACHABLE", state), 1)
    ]
    topology = Topology("192.0.2.1", parse_config(spec) if spec else None, members=members)
    rules = list_ufw_rules(find_blocked_traffic([create_server(4, unreachable="192.")], topology, None))
    assert rules["web-1"] == {"udp 192.0.2.4 8472", f"tcp 192.0.2.4 {etcd}6443,7070,7071,7072,10250"}
    assert len(rules) == count


def check_joining(unreachable, network="{trustedNetworks: []}", prefix="192.0.2"):
    """Check a fourth server for a cluster with one control plane node and one worker."""
    members = [
        nodes_pb2.Node(name=f"nodes/web-{n}", address=f"{prefix}.{n}", role=role, state="NODE_STATE_REACHABLE")
        for n, role in enumerate(("control-plane", "worker"), 1)
    ]
    topology = Topology(
        f"{prefix}.1", parse_config(f"spec: {{kubernetes: v1.37.2, network: {network}}}"), members=members
    )
    server = replace(create_server(4, unreachable=unreachable), node_address=f"{prefix}.4")
    return [failure.server.host.name for failure in find_blocked_traffic([server], topology, None)]


@pytest.mark.parametrize(
    ("network", "prefix", "expected"),
    [
        ("{trustedNetworks: []}", "10.0.0", []),
        ("{plugin: flannel}", "192.0.2", []),
        ("{plugin: flannel}", "10.0.0", ["web-1", "web-2"]),
        ("{trustedNetworks: [192.0.2.0/24]}", "192.0.2", ["web-1", "web-2"]),
        ("{firewall: false}", "192.0.2", ["web-1", "web-2"]),
    ],
)
def test_node_firewall_fails_no_server_that_has_not_joined_yet(network, prefix, expected):
    assert check_joining((f"{prefix}.1/10250", f"{prefix}.2/10250"), network, prefix) == expected


def test_blocked_api_server_is_a_failure_unless_the_node_firewall_restricts_it():
    unreachable = ("192.0.2.1/6443", "192.0.2.1/10250", "192.0.2.2/")
    assert check_joining(unreachable) == ["web-1", "web-2"]
    assert check_joining(unreachable, "{firewall: {apiServer: [198.51.100.0/24]}}") == []


def test_nodes_and_the_workstation_are_allowed_in_the_zones_of_their_interfaces():
    server = create_server(2, f"firewall=firewalld\ndefault_zone=public\n{ZONES}")
    [failure] = check_controller_access(server, ["10.0.0.3"])
    zones = {(line.split()[3], line.split()[7]) for line in failure.message.splitlines() if "rich-rule" in line}
    assert zones == {("--zone=internal", "address=10.0.0.3"), ("--zone=public", f"address={WORKSTATION}")}
    assert failure.message.count("--reload") == 1


@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [
        (["allow udp 53,8000:9000 0.0.0.0/0 any 192.0.2.0/24 in comment=6869"], True),
        (["allow_log any any 192.0.2.1 any 0.0.0.0/0 in_eth0"], True),
        (["allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth1"], False),
        (["allow tcp 8472 0.0.0.0/0 any 0.0.0.0/0 in", "allow any any ::/0 any ::/0 in"], False),
        (["route:allow any any 0.0.0.0/0 any 0.0.0.0/0 in", "allow any any 0.0.0.0/0 any 0.0.0.0/0 out"], False),
        (["deny any any 0.0.0.0/0 any 192.0.2.2 in", "allow any any 0.0.0.0/0 any 0.0.0.0/0 in"], False),
    ],
)
def test_first_matching_ufw_rule_decides(rules, is_allowed):
    settings = UFW + "".join(f"### tuple ### {rule}\n" for rule in rules)
    assert Ufw(settings, "192.0.2.1", "eth0").is_allowed(Packet("192.0.2.2", "udp", 8472)) == is_allowed


def test_firewalld_uses_the_zone_of_the_source_or_the_interface():
    firewall = Firewalld(ZONES, "public", "eth1")
    allowed = [Packet(PODS), Packet("192.0.2.2", "udp", 8472), Packet("192.0.2.3", "tcp", 2380)]
    blocked = [Packet("10.50.0.0/16"), Packet("192.0.2.3", "udp", 8472), Packet("192.0.2.2", "tcp", 6443)]
    assert list(filter(firewall.is_allowed, allowed + blocked)) == allowed
    assert list(firewall.build_commands(blocked[:2])) == [
        "firewall-cmd --permanent --zone=trusted --add-source=10.50.0.0/16",
        "firewall-cmd --permanent --zone=internal "
        "--add-rich-rule='rule family=ipv4 source address=192.0.2.3 port port=8472 protocol=udp accept'",
        "firewall-cmd --reload",
    ]


@pytest.mark.root
def test_unused_port_is_distinguished_from_dropped_and_rejected_connections(tmp_path: Path):
    rules = """table ip test { chain input { type filter hook input priority 0
      tcp dport 2 drop; tcp dport 3 reject; tcp dport 4 reject with icmp type admin-prohibited; }; }"""
    (tmp_path / "script").write_text(f"""{hosts._read_functions()}
      ip link set lo up; nft {shlex.quote(rules)}
      list_blocked_connections 127.0.0.1/1 127.0.0.1/2 127.0.0.1/3 127.0.0.1/4""")
    output = subprocess.check_output(["unshare", "--net", "sh", "-eu", tmp_path / "script"], text=True, timeout=120)
    assert sorted(output.split()) == ["127.0.0.1/2", "127.0.0.1/3", "127.0.0.1/4"]
