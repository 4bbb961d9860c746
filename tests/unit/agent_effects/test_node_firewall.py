"""Real packets through the node firewall that the planner assigns and the agent writes."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace

import pytest

from fairlead_agent.firewall import firewall_table
from fairlead_agent.firewall.boot_firewall import DROP_IN_FILE, RULES_FILE, BootFirewall
from fairlead_agent.firewall.node_firewall import NodeFirewallReconciler
from fairlead_agent.firewall.node_firewall_rules import TABLE
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection.rules import read_host_rule_sets
from fairlead_agent.machine.view import PersistentState
from fairlead_testing.agent.firewall_network import Host, create_host, is_delivered
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.conditions import NODE_FIREWALL
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.node_firewall import NODE_FIREWALL_PATH

pytestmark = pytest.mark.root

NODE, OTHER_ADDRESS, PEER, THIRD = "203.0.113.1", "203.0.113.100", "203.0.113.2", "203.0.113.3"
STRANGER, OFFICE, LAN, POD, CONTAINER = "198.51.100.9", "192.0.2.9", "10.0.0.9", "10.244.0.5", "172.17.0.2"
NODE6, PEER6, STRANGER6, POD6 = "2001:db8::1", "2001:db8::2", "2001:db8::99", "fd00:10:244::5"
DUAL_STACK = {"pods": ["10.244.0.0/16", "fd00:10:244::/56"], "services": ["10.96.0.0/12", "fd00:10:96::/112"]}
DNS, OVERLAY, ETCD, ETCD_PEER = ("udp", 53), ("udp", 8472), ("tcp", 2379), ("tcp", 2380)
KUBELET, API, HEALTH, METRICS = ("tcp", 10250), ("tcp", 6443), ("tcp", 10256), ("tcp", 10249)
FILTERED = {DNS, ("tcp", 53), OVERLAY, ETCD, ETCD_PEER, KUBELET, HEALTH, METRICS, ("tcp", 2381), ("tcp", 10257)}
OPEN = {API, ("tcp", 22), ("tcp", 80), ("tcp", 7071), ("udp", 51820), ("tcp", 7946), ("tcp", 8472), ("tcp", 30022)}


@dataclass
class Network:
    """A node with a pod and a Docker container. One more host has the addresses of all other machines."""

    node: Host
    outside: Host
    pod: Host
    container: Host

    async def apply(self, network=None, world=None, **spec) -> None:
        world = world or build_world({"trustedNetworks": [], **(network or {})}, **spec)
        await self.node.build_reconciler(world.assignments["id-lab-1"]).reconcile()

    async def list_open(self, source, ports=FILTERED | OPEN, target=""):
        client = {POD: self.pod, POD6: self.pod, CONTAINER: self.container, NODE: self.node}.get(source, self.outside)
        target = target or (NODE6 if ":" in source else NODE)
        server = self.outside if target in (PEER, PEER6, STRANGER) else self.node
        return {port for port in ports if await is_delivered(client, source, server, target, *port)}


def build_world(network, **spec):
    nodes = tuple(
        build_node(number, address=address, ipv6_address=f"2001:db8::{number}", capabilities=tuple(Capability))
        for number, address in enumerate((NODE, PEER, THIRD), 1)
    )
    world = World(nodes, build_cluster(network=network, controlPlane={"count": 3}, **spec))
    world.run()
    return world


@pytest.fixture
async def hosts():
    async with AsyncExitStack() as stack:
        network = Network(*[await stack.enter_async_context(create_host()) for _ in range(4)])
        node = network.node
        await node.link("eth0", network.outside)
        await node.link("veth0", network.pod)
        await node.link("docker0", network.container)
        await node.run(
            f"""
            for address in {NODE} {OTHER_ADDRESS} {NODE6}/64; do ip address add $address dev eth0; done
            ip route add default dev eth0
            ip address add 10.244.0.1/24 dev veth0; ip address add fd00:10:244::1/64 dev veth0
            ip address add 172.17.0.1/16 dev docker0
            """
        )
        outside = " ".join((PEER, THIRD, STRANGER, OFFICE, LAN, f"{PEER6}/64", f"{STRANGER6}/64"))
        await network.outside.run(
            f"""
            for address in {outside}; do ip address add $address dev eth0; done
            ip route add default via {NODE} dev eth0 onlink; ip route add default via {NODE6}
            """
        )
        await network.pod.run(
            f"""
            ip address add {POD}/24 dev eth0; ip address add {POD6}/64 dev eth0
            ip route add default via 10.244.0.1; ip route add default via fd00:10:244::1
            """
        )
        await network.container.run(f"ip address add {CONTAINER}/16 dev eth0; ip route add default via 172.17.0.1")
        yield network


async def test_each_client_reaches_only_its_ports(hosts):
    assert await hosts.list_open(STRANGER) == FILTERED | OPEN
    await hosts.apply({"trustedNetworks": ["192.0.2.0/24", "192.0.2.8/29"]})
    for source in (STRANGER, LAN):
        assert await hosts.list_open(source) == OPEN
    for source in (NODE, PEER, OFFICE):
        assert await hosts.list_open(source) == FILTERED | OPEN
    for source in (POD, CONTAINER):
        assert await hosts.list_open(source, FILTERED) == FILTERED - {OVERLAY, ETCD, ETCD_PEER, HEALTH}


async def test_private_networks_are_trusted_unless_the_spec_lists_networks(hosts):
    await hosts.apply({"trustedNetworks": None})
    assert await hosts.list_open(LAN, FILTERED) == FILTERED
    assert await hosts.list_open(POD, FILTERED) == FILTERED - {OVERLAY}
    assert await hosts.list_open(STRANGER, FILTERED) == set()


async def test_ipv6_is_filtered_with_and_without_dual_stack(hosts):
    ports = {KUBELET, HEALTH, OVERLAY, API}
    await hosts.apply()
    assert await hosts.list_open(STRANGER6, ports) == await hosts.list_open(PEER6, ports) == {API}
    await hosts.apply(DUAL_STACK)
    assert await hosts.list_open(STRANGER6, ports) == {API}
    assert await hosts.list_open(PEER6, ports) == ports
    assert await hosts.list_open(POD6, ports) == {KUBELET, API}


async def test_other_programs_keep_the_same_port_on_another_address(hosts):
    await hosts.apply()
    assert await hosts.list_open(STRANGER, {DNS, ETCD, KUBELET}, OTHER_ADDRESS) == {DNS, ETCD}


async def test_overlay_is_closed_to_a_node_address_at_the_wrong_destination(hosts):
    await hosts.apply()
    assert await hosts.list_open(PEER, {OVERLAY, KUBELET}, OTHER_ADDRESS) == {KUBELET}


async def test_pods_cannot_reach_etcd_or_the_overlay_through_their_node(hosts):
    ports = {OVERLAY, ETCD, ETCD_PEER, KUBELET, API}
    await hosts.apply(DUAL_STACK)
    assert await hosts.list_open(POD, ports, PEER) == {KUBELET, API}
    assert await hosts.list_open(POD6, {OVERLAY, KUBELET}, PEER6) == {KUBELET}
    assert await hosts.list_open(POD, ports, STRANGER) == ports


async def test_optional_ports_follow_the_spec(hosts):
    ports = {OVERLAY, ("udp", 51820), ("udp", 7946), ("tcp", 7946), ("tcp", 9153)}
    addons = {"loadBalancer": {"addresses": ["203.0.113.200"]}}
    await hosts.apply({"encryption": "wireguard"}, addons=addons, monitoring={"exposeComponents": True})
    assert await hosts.list_open(STRANGER, ports) == {OVERLAY}
    assert await hosts.list_open(PEER, ports) == ports
    await hosts.apply({"plugin": "none"})
    assert await hosts.list_open(STRANGER, {*ports, DNS, KUBELET}) == ports


async def test_api_server_and_dns_have_their_own_networks(hosts):
    await hosts.apply({"firewall": {"apiServer": ["192.0.2.0/24"], "dns": ["0.0.0.0/0"]}})
    ports = {API, DNS, KUBELET}
    assert await hosts.list_open(STRANGER, ports) == {DNS}
    assert await hosts.list_open(STRANGER6, {API}) == set()
    assert await hosts.list_open(OFFICE, ports) == {API, DNS}
    assert await hosts.list_open(POD, ports) == await hosts.list_open(PEER, ports) == ports


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
async def test_node_ports_are_restricted_but_host_ports_and_sshd_are_not(hosts, protocol):
    await hosts.node.run(
        f"""
        nft add table ip services; nft 'add chain ip services nat {{ type nat hook prerouting priority dstnat; }}'
        nft add rule ip services nat {protocol} dport '{{ 80, 30080 }}' dnat to {POD}:8080
        nft add rule ip services nat {protocol} dport 30081 dnat to {NODE}:8080
        """
    )

    async def list_open_services(source):
        backends = {80: (hosts.pod, POD), 30080: (hosts.pod, POD), 30081: (hosts.node, NODE)}
        return {
            port
            for port, (server, address) in backends.items()
            if await is_delivered(hosts.outside, source, server, NODE, protocol, port, (address, 8080))
        }

    await hosts.apply()
    assert await list_open_services(STRANGER) == {80, 30080, 30081}
    await hosts.apply({"firewall": {"nodePorts": ["192.0.2.0/24"]}})
    assert await list_open_services(STRANGER) == {80}
    assert await list_open_services(OFFICE) == await list_open_services(PEER) == {80, 30080, 30081}
    assert await hosts.list_open(STRANGER, {("tcp", 30022)}) == {("tcp", 30022)}


async def test_replies_reach_a_client_that_uses_a_filtered_port(hosts):
    await hosts.apply()
    with (
        await hosts.outside.open_socket("tcp", STRANGER, 443) as server,
        await hosts.node.open_socket("tcp", NODE, HEALTH[1]) as client,
    ):
        server.listen()
        await asyncio.wait_for(asyncio.get_running_loop().sock_connect(client, (STRANGER, 443)), 20)
        assert client.getpeername() == (STRANGER, 443)


async def test_forgotten_control_plane_node_can_still_query_the_etcd_peers(hosts):
    world = build_world({"trustedNetworks": []})
    world.nodes = (*world.nodes[:2], build_node(4, address="203.0.113.4", capabilities=tuple(Capability)))
    world.claims = tuple(claim for claim in world.claims if claim.node_id != "id-lab-3")
    del world.assignments["id-lab-3"]
    world.run()
    await hosts.apply(world=world)
    assert await hosts.list_open(THIRD, FILTERED) == {ETCD_PEER}


async def test_host_firewall_still_decides_and_preflight_ignores_the_table(hosts):
    await hosts.apply()
    assert await read_host_rule_sets(hosts.node.prefix, "10.244.0.0/16") == ()
    await hosts.node.run(
        "nft add table inet own; nft 'add chain inet own input { type filter hook input priority filter; }';"
        "nft add rule inet own input tcp dport 10250 drop; nft add rule inet own input accept"
    )
    assert await hosts.list_open(PEER, {KUBELET, ETCD}) == {ETCD}
    assert await hosts.list_open(STRANGER, {KUBELET, ETCD}) == set()


@pytest.mark.parametrize(
    "damage", ["flush ruleset", f"flush table {TABLE}", f"add element {TABLE} trusted4 '{{ {STRANGER} }}'"]
)
async def test_damaged_rules_are_restored(hosts, damage):
    reconciler = hosts.node.build_reconciler(build_world({}).assignments["id-lab-1"])
    await reconciler.reconcile()
    await hosts.node.run(f"nft {damage}")
    assert await hosts.list_open(STRANGER, {KUBELET}) == {KUBELET}
    await reconciler.reconcile()
    assert await hosts.list_open(STRANGER, {KUBELET}) == set()


async def test_saved_rules_close_the_ports_without_an_agent(hosts, tmp_path):
    paths = HostPaths(str(tmp_path))
    for directory in ("/run/systemd/system", "/sbin"):
        paths.resolve(directory).mkdir(parents=True)
    paths.resolve("/sbin/nft").touch()
    boot = BootFirewall(
        LinuxHost(
            facts=FactsReader(controller="", agent_version=""), guard=lambda path: "", paths=paths, state=tmp_path
        ),
        paths,
    )
    await hosts.node.build_reconciler(build_world({}).assignments["id-lab-1"]).save(boot)

    await hosts.node.run(f"nft --file {paths.resolve(RULES_FILE)}")

    assert await hosts.list_open(STRANGER) == OPEN
    await hosts.node.build_reconciler(Assignment()).save(boot)
    assert paths.resolve(DROP_IN_FILE).exists()
    await hosts.node.build_reconciler(build_world({"firewall": False}).assignments["id-lab-1"]).save(boot)
    assert not paths.resolve(DROP_IN_FILE).exists()


async def test_generation_changes_only_with_the_rules(hosts):
    before = await hosts.node.namespace.run(firewall_table.read_generation)
    assert before is not None
    assert await hosts.node.namespace.run(firewall_table.read_generation) == before
    await hosts.apply()
    assert await hosts.node.namespace.run(firewall_table.read_generation) != before


async def test_rules_are_removed_only_on_request(hosts):
    await hosts.apply()
    await hosts.node.build_reconciler(Assignment()).reconcile()
    assert await hosts.list_open(STRANGER, {KUBELET}) == set()
    await hosts.apply({"firewall": False})
    assert await hosts.node.run("nft list ruleset") == ""


@pytest.mark.parametrize(
    ("old", "new"), [(b'"tcp"', b'"tcp dport 22 drop;"'), (b'"10.244.0.0/16"', b'"::%x }/128"'), (b"{", b"[")]
)
async def test_malformed_file_is_reported_and_the_rules_stay(hosts, old, new):
    await hosts.apply()
    assignment = build_world({}).assignments["id-lab-1"]
    files = tuple(
        replace(file, content=file.content.replace(old, new)) if file.path == NODE_FIREWALL_PATH else file
        for file in assignment.files
    )
    state, reports = PersistentState(replace(assignment, files=files)), asyncio.Queue()
    reconciler = NodeFirewallReconciler(lambda: state, lambda *report: reports.put_nowait(report), hosts.node.prefix)
    task = asyncio.create_task(reconciler.run())
    name, message = await asyncio.wait_for(reports.get(), 20)
    task.cancel()
    assert (name, NODE_FIREWALL_PATH in message) == (NODE_FIREWALL, True)
    assert await hosts.list_open(STRANGER, {KUBELET}) == set()
