"""Pod traffic of a WireGuard node crosses no other network interface, with the real kernel in network namespaces."""

import asyncio
import json
import socket
from contextlib import ExitStack, suppress
from types import SimpleNamespace

import pytest

from fairlead_agent.firewall.tunnel_guard import TunnelGuard
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.network_namespace import create_namespace
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.cni import FLANNEL_CONFIG

pytestmark = pytest.mark.root

PORT = 9000
FAMILIES = {
    "IPv4": SimpleNamespace(node="198.51.100.1", other="198.51.100.2", pod="10.244.0.2", remote="10.244.1.2"),
    "IPv6": SimpleNamespace(node="2001:db8::1", other="2001:db8::2", pod="fd01::2", remote="fd01:0:0:1::2"),
}
# Every interface has the same MAC address, and needs no neighbor discovery.
LINK = "link set {name} address 02:00:00:00:00:01 arp off up"


def build_flannel_assignment(backend):
    config = {"Network": "10.244.0.0/16", "IPv6Network": "fd01::/56", "Backend": {"Type": backend}}
    return build_assignment(build_service("flannel"), FileSpec.from_content(FLANNEL_CONFIG, json.dumps(config)))


class Network:
    """A node with a pod. Its uplink leads to another server, which also has the IP address of a remote pod."""

    def __init__(self, stack, ips):
        self.node, self.pod, self.other = (stack.enter_context(create_namespace()) for _ in range(3))
        self.assignment = build_flannel_assignment("wireguard")
        self.guard = TunnelGuard(lambda: self.assignment)
        self.node.shell("sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        self.node.shell("sysctl -w net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0")
        for name, peer, addresses in (("uplink", self.other, (ips.other, ips.remote)), ("veth1", self.pod, (ips.pod,))):
            self.node.shell(
                f"ip link add {name} type veth peer name eth0 netns {peer.name}; ip {LINK.format(name=name)}"
            )
            peer.shell(f"ip link set lo up; ip {LINK.format(name='eth0')}")
            peer.shell("".join(f"ip address add {address} dev eth0; " for address in addresses))
            peer.shell("ip route add default dev eth0; ip -6 route add default dev eth0")
        self.node.shell(f"ip link set lo up; ip address add {ips.node} dev uplink; ip route add {ips.pod} dev veth1")
        self.node.shell("ip route add default dev uplink; ip -6 route add default dev uplink")

    def reconcile(self):
        self.node.call(lambda: asyncio.run(self.guard.reconcile()))


def is_delivered(sender, source, receiver, destination):
    family = socket.AF_INET6 if ":" in source else socket.AF_INET
    with (
        sender.call(lambda: socket.socket(family, socket.SOCK_DGRAM)) as client,
        receiver.call(lambda: socket.socket(family, socket.SOCK_DGRAM)) as server,
        suppress(TimeoutError, PermissionError),
    ):
        server.bind((destination, PORT))
        server.settimeout(0.5)
        client.bind((source, 0))
        client.sendto(b"marker", (destination, PORT))
        return server.recv(16) == b"marker"
    return False


@pytest.mark.parametrize("family", FAMILIES)
def test_pod_addresses_cross_only_the_tunnel(family):
    ips = FAMILIES[family]
    with ExitStack() as stack:
        network = Network(stack, ips)
        node, pod, other = network.node, network.pod, network.other
        pod_flows = [
            (pod, ips.pod, other, ips.remote),
            (node, ips.node, other, ips.remote),
            (other, ips.other, pod, ips.pod),
            (other, ips.remote, node, ips.node),
        ]
        other_flows = [
            (pod, ips.pod, other, ips.other),
            (node, ips.node, pod, ips.pod),
            (other, ips.other, node, ips.node),
        ]
        encrypted, network.assignment = network.assignment, build_flannel_assignment("vxlan")
        network.reconcile()
        assert all(is_delivered(*flow) for flow in pod_flows)

        network.assignment = encrypted
        network.reconcile()
        node.shell("nft flush ruleset")
        network.reconcile()
        network.assignment = build_assignment()  # this is not a removal
        network.reconcile()
        assert not any(is_delivered(*flow) for flow in pod_flows)
        assert all(is_delivered(*flow) for flow in other_flows)

        node.shell("ip link set uplink down; ip link set uplink name flannel-wg up")
        node.shell(f"ip address replace {ips.node} dev flannel-wg")
        node.shell("ip route replace default dev flannel-wg; ip -6 route replace default dev flannel-wg")
        assert all(is_delivered(*flow) for flow in pod_flows)
