"""Service and pod traffic never follows the default route, with the real kernel in network namespaces."""

import asyncio
import json
import select
import socket
from contextlib import ExitStack, suppress
from ipaddress import ip_network
from types import SimpleNamespace

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.firewall import leak_guard
from fairlead_agent.firewall.boot_firewall import LEAK_GUARD_UNIT, BootFirewall
from fairlead_agent.firewall.leak_guard import LeakGuard
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.forwarding import plan_routing_rule_changes
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection.network import HostNetwork
from fairlead_testing.network_namespace import create_namespace
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.leak_guard import GuardedCidrs, encode_guarded_cidrs

pytestmark = pytest.mark.root

TIMEOUT_SECONDS = 20
SERVICES = (ip_network("10.96.0.0/12"), ip_network("fd02::/112"))
PODS = (ip_network("10.244.0.0/16"), ip_network("fd01::/56"))
GUARDED = Assignment(revision=1, files=(encode_guarded_cidrs(GuardedCidrs(SERVICES, PODS)),))
IPV4 = SimpleNamespace(
    family=socket.AF_INET, nft="ip", node="198.51.100.1", gateway="198.51.100.2", service="10.96.0.10",
    pod="10.244.0.2", remote="10.244.1.2", real="10.100.0.5", subnet="10.100.0.0/24", supernet="10.0.0.0/8",
)  # fmt: skip
IPV6 = SimpleNamespace(
    family=socket.AF_INET6, nft="ip6", node="2001:db8::1", gateway="2001:db8::2", service="fd02::a",
    pod="fd01::2", remote="fd01:0:0:1::2", real="fd02::105", subnet="fd02::100/120", supernet="fd00::/8",
)  # fmt: skip
# Every interface has the same MAC address, and needs no neighbor discovery.
LINK = "ip link set {} address 02:00:00:00:00:01 arp off up"


class Network:
    """A node with a pod. Its gateway has a Service's address, a remote pod's address and the address `ips.real`."""

    def __init__(self, stack, ips):
        self.stack, self.ips = stack, ips
        self.node, self.pod, self.gateway = (stack.enter_context(create_namespace()) for _ in range(3))
        self.assignment, self.endpoints = GUARDED, []
        self.guard = LeakGuard(lambda: self.assignment, lambda: self.endpoints)
        self.ip = "ip -4" if ips is IPV4 else "ip -6"
        self.node.shell("sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.rp_filter=1")
        outside = (ips.gateway, ips.service, ips.remote, ips.real)
        for name, peer, addresses in (("uplink", self.gateway, outside), ("veth1", self.pod, (ips.pod,))):
            self.node.shell(f"ip link add {name} type veth peer name eth0 netns {peer.name}; {LINK.format(name)}")
            additions = "".join(f"ip address add {address} dev eth0; " for address in addresses)
            peer.shell(f"{LINK.format('eth0')}; {additions} {self.ip} route add default dev eth0")
        self.node.shell(f"""ip address add {ips.node} dev uplink; ip route add {ips.pod} dev veth1
            {self.ip} route add default dev uplink""")
        guarded = f"{ips.service}, {ips.remote}, {ips.pod}"
        self.gateway.shell(f"""nft 'add table inet seen; add counter inet seen leaks
            add chain inet seen input {{ type filter hook prerouting priority raw; }}
            add rule inet seen input {ips.nft} daddr {{ {guarded} }} counter name leaks'""")

    def run(self, coroutine):
        return self.node.call(lambda: asyncio.run(coroutine))

    def reconcile(self):
        self.run(self.guard.reconcile())

    def start_kube_proxy(self):
        ips = self.ips
        for hook in ("prerouting", "output"):
            self.node.shell(f"""nft 'add table {ips.nft} kube-proxy
                add chain {ips.nft} kube-proxy {hook} {{ type nat hook {hook} priority -100; }}
                add rule {ips.nft} kube-proxy {hook} {ips.nft} daddr {ips.service} dnat to {ips.pod}'""")

    def open(self, namespace, kind=socket.SOCK_STREAM, protocol=0):
        opened = self.stack.enter_context(namespace.call(lambda: socket.socket(self.ips.family, kind, protocol)))
        opened.settimeout(TIMEOUT_SECONDS)
        return opened

    def listen(self, namespace, port=80):
        listener = self.open(namespace)
        listener.bind(("", port))
        listener.listen()
        return listener

    def connect(self, namespace, address, port=80, source=""):
        client = self.open(namespace)
        client.bind((source, 0))
        client.connect((address, port))
        return client

    def send_requests(self, source_port=0):
        """Send TCP and UDP packets from the node and the pod to the Service and the remote pod."""
        for namespace in (self.node, self.pod):
            for address in (self.ips.service, self.ips.remote):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with self.open(namespace, kind) as client, suppress(BlockingIOError, PermissionError):
                        client.setblocking(False)
                        client.bind(("", source_port))
                        client.connect((address, 9))
                        client.send(b"request")

    def count_leaks(self):
        """Return the packets that the gateway has received. A veth pair delivers a packet before `send` returns."""
        listing = json.loads(self.gateway.shell("nft --json list counter inet seen leaks"))
        return listing["nftables"][-1]["counter"]["packets"]

    def read_state(self):
        return self.node.shell("ip -4 rule; ip -6 rule; ls /sys/class/net; nft list tables")


@pytest.fixture(params=[IPV4, IPV6], ids=["IPv4", "IPv6"])
def network(request):
    with ExitStack() as stack:
        yield Network(stack, request.param)


def test_no_packet_leaves_before_kube_proxy_starts_or_after_a_flush(network):
    network.reconcile()
    network.send_requests()
    network.send_requests(source_port=2000)
    network.node.shell("nft flush ruleset")
    network.send_requests()
    assert network.count_leaks() == 0

    network.run(network.guard.remove())
    network.send_requests()
    assert network.count_leaks() >= 8


def test_reply_to_a_deleted_pod_does_not_leave(network):
    network.reconcile()
    listener = network.listen(network.node)
    network.connect(network.pod, network.ips.node)
    with listener.accept()[0] as connection:
        network.node.shell("ip link delete veth1")
        connection.send(b"reply")
    assert network.count_leaks() == 0


def test_connections_from_the_gap_succeed_once_kube_proxy_is_ready(network):
    network.listen(network.pod)
    network.reconcile()
    # As after `systemctl restart nftables`, the host's own rules keep conntrack active.
    network.node.shell("""nft 'flush ruleset; add table inet host
        add chain inet host input { type filter hook input priority 0; }; add rule inet host input ct state new'""")
    clients = [network.open(network.node), network.open(network.node)]
    for client in clients:  # one while the guard's table is missing, and one afterward
        client.setblocking(False)
        client.connect_ex((network.ips.service, 80))
        network.reconcile()
    network.start_kube_proxy()
    for client in clients:
        assert select.select((), (client,), (), TIMEOUT_SECONDS)[1]
        assert client.getpeername()[0] == network.ips.service
    assert network.count_leaks() == 0


def test_service_address_on_the_node_is_reachable_as_with_ipvs(network):
    network.reconcile()
    network.node.shell(f"ip address add {network.ips.service} dev lo")
    network.listen(network.node)
    network.connect(network.node, network.ips.service)
    network.connect(network.pod, network.ips.service)


@pytest.mark.parametrize("route", ["{subnet} dev uplink", "{supernet} dev uplink", "{supernet} dev uplink table 52"])
def test_routed_network_that_overlaps_is_reachable(network, route):
    network.node.shell(f"ip route add {route.format(**vars(network.ips))}; {network.ip} rule add pref 5270 lookup 52")
    network.reconcile()
    network.listen(network.gateway)
    network.connect(network.node, network.ips.real)


def test_clients_behind_the_gateway_receive_replies(network):
    network.listen(network.node, 22)
    network.reconcile()
    for _ in range(2):
        for source in (network.ips.real, network.ips.remote):
            network.connect(network.gateway, network.ips.node, 22, source)
        network.node.shell("nft flush ruleset")


@pytest.mark.parametrize("network", [IPV4], indirect=True)
def test_cidr_with_the_controller_is_not_guarded(network, monkeypatch):
    monkeypatch.setattr(leak_guard, "ROUTE_CHECK_INTERVAL_SECONDS", 0)
    network.reconcile()
    network.endpoints.append(f"{IPV4.real}:7070")
    network.reconcile()
    network.listen(network.gateway)
    network.connect(network.node, IPV4.real)
    assert "fairlead-sink" in network.node.shell(f"ip route get {IPV4.remote}")


@pytest.mark.parametrize("network", [IPV4], indirect=True)
@pytest.mark.parametrize("route", ["{hop}", "nexthop {hop} nexthop via 192.0.2.1 dev uplink onlink"])
def test_gateway_in_a_cidr_passes_the_reverse_path_filter(network, route):
    """A strict reverse path filter also applies to ARP requests, and an `onlink` gateway has no route of its own."""
    hop = f"via {IPV4.real} dev uplink onlink"
    network.node.shell(f"ip route replace default {route.format(hop=hop)}")
    network.reconcile()
    assert "local" in network.node.shell(f"ip route get {IPV4.node} from {IPV4.real} iif uplink")
    assert "fairlead-sink" in network.node.shell(f"ip route get {IPV4.remote}")


@pytest.mark.parametrize("network", [IPV4], indirect=True)
def test_incomplete_guard_is_removed(network):
    before = network.read_state()
    network.assignment = Assignment(revision=1)
    network.reconcile()
    network.assignment = GUARDED
    network.node.shell("sysctl -w net.ipv6.conf.default.disable_ipv6=1")
    with pytest.raises(HostFailure):
        network.reconcile()
    network.assignment = Assignment(revision=2)
    network.reconcile()
    assert network.read_state() == before


@pytest.mark.parametrize("network", [IPV4], indirect=True)
def test_rules_are_repaired_hidden_from_checks_and_removed_only_on_request(network, monkeypatch):
    monkeypatch.setattr(leak_guard, "ROUTE_CHECK_INTERVAL_SECONDS", 0)
    network.node.shell("ip rule add pref 32765 to 10.9.0.0/16 lookup main")
    before = network.read_state()
    network.reconcile()
    guarded = network.read_state()
    routes = network.run(HostNetwork().list_routes(with_ipv6=True))
    assert not any(ip_network(route.destination).overlaps(cidr) for route in routes for cidr in SERVICES)
    assert plan_routing_rule_changes(json.loads(network.node.shell("ip -j rule")), str(PODS[0])) == ()

    network.node.shell("ip link delete fairlead-sink; ip -6 rule delete pref 32765; nft flush ruleset")
    network.reconcile()
    network.assignment = Assignment()  # a lost journal is not a removal
    network.reconcile()
    assert sorted(network.read_state().splitlines()) == sorted(guarded.splitlines())

    network.run(LeakGuard(lambda: Assignment(revision=2)).reconcile())
    assert network.read_state() == before


@pytest.mark.parametrize("programs", [("ip", "nft"), ("ip",)], ids=" and ".join)
def test_saved_unit_guards_without_an_agent(network, tmp_path, programs):
    paths = HostPaths(str(tmp_path))
    for directory in ("/run/systemd/system", "/sbin"):
        paths.resolve(directory).mkdir(parents=True)
    for program in programs:
        paths.resolve(f"/sbin/{program}").touch()
    host = LinuxHost(
        facts=FactsReader(controller="", agent_version=""), guard=lambda path: "", paths=paths, state=tmp_path
    )
    boot = BootFirewall(host, paths, unit=LEAK_GUARD_UNIT)
    network.reconcile()
    network.run(network.guard.save(boot))
    network.run(network.guard.remove())

    unit = paths.resolve(LEAK_GUARD_UNIT.unit_file)
    for line in unit.read_text().replace("/etc/", f"{tmp_path}/etc/").splitlines():
        if line.startswith("ExecStart="):
            network.node.shell(f"{line.removeprefix('ExecStart=-').replace('/sbin/', '')} || true")
    network.send_requests()
    assert network.count_leaks() == 0

    network.assignment = Assignment(revision=2)
    network.reconcile()
    network.run(network.guard.save(boot))
    assert not unit.exists()
