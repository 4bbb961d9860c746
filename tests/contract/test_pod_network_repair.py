"""The repair of the pod network, with the real kernel, CNI plugins and firewall programs in network namespaces.

Scripts stand in for flannel and kube-proxy. `end_to_end/test_host_repair.py` uses the real ones.
"""

import asyncio
import json
import shutil
import socket
from contextlib import ExitStack
from dataclasses import replace

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.forwarding import SUBNET_FILE
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.pod_attachments import AttachmentReader
from fairlead_agent.machine.view import ContainerHealth, PersistentState, View
from fairlead_agent.pod_network.ingress_check import IngressMonitor
from fairlead_agent.pod_network.probes import can_connect
from fairlead_agent.pod_network.repair.reconciler import CHECK_INTERVAL_SECONDS, PodNetworkRepair
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_testing.network_namespace import create_namespace
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.cni import CONFLIST, INGRESS_NAMESPACE
from fairlead_wire.protocol.conditions import INGRESS_HOST_PORTS, POD_NETWORK_REPAIR
from fairlead_wire.protocol.pod_runtimes import CNI_RESULTS, CRI_DOCKERD

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(900)]

NODE_ADDRESS = "192.0.2.1"
STARTUP_SCRIPTS = {
    "flannel": """
        ip link add flannel.1 type vxlan id 1 dstport 8472 || true
        ip address replace 10.244.0.0/32 dev flannel.1
        ip link set flannel.1 up
        ip neighbour replace 10.244.1.0 lladdr 02:00:00:00:00:02 dev flannel.1 nud permanent
        ip route replace 10.244.1.0/24 via 10.244.1.0 dev flannel.1 onlink
        nft 'add table ip flannel-ipv4; add chain ip flannel-ipv4 postrtg; add rule ip flannel-ipv4 postrtg masquerade'
    """,
    "kube-proxy": """
        nft 'add table ip kube-proxy; add chain ip kube-proxy services; add chain ip kube-proxy nat-prerouting'
        nft add rule ip kube-proxy nat-prerouting jump services
    """,
}


class Node:
    """A node with an outside client. It also acts as the agent's state machine."""

    def __init__(self, root, plugins, stack):
        self.paths, self.plugins, self.stack = HostPaths(str(root)), plugins, stack
        self.host, self.client = (stack.enter_context(create_namespace()) for _ in range(2))
        self.host.shell(f"ip link add eth0 up type veth peer name eth0 netns {self.client.name}")
        self.host.shell(f"ip address add {NODE_ADDRESS}/24 dev eth0")
        self.client.shell("ip address add 192.0.2.2/24 dev eth0; ip link set eth0 up")
        self.view = build_healthy_view()
        self.scripts = dict(STARTUP_SCRIPTS)
        self.host.shell("".join(self.scripts.values()))
        self.write(SUBNET_FILE, "FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET=10.244.0.1/24\nFLANNEL_IPMASQ=true\n")
        self.now, self.restarts, self.events, self.conditions = 0.0, [], [], {}
        self.restart_agent()

    def restart_agent(self):
        async def find_portmap(runtime):
            return (str(self.plugins["portmap"]),)

        self.repair = PodNetworkRepair(self.paths, self, find_portmap)

    def write(self, path, text):
        file = self.paths.resolve(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def add_pod(self, sandbox, host_port=80):
        """Attach a pod as a runtime does. Return its interface on the host and its listening socket."""
        pod = self.stack.enter_context(create_namespace())
        network = json.loads(next(file.content for file in self.view.assignment.files if file.path == CONFLIST))
        plugins = network.pop("plugins")
        plugins[0]["ipam"]["dataDir"] = str(self.paths.resolve("/leases"))
        ports = {"portMappings": [{"HostPort": host_port, "ContainerPort": 8000, "Protocol": "tcp", "HostIP": ""}]}
        environment = f"env CNI_COMMAND=ADD CNI_CONTAINERID={sandbox} CNI_NETNS={pod.path} CNI_IFNAME=eth0".split()
        environment.append(f"CNI_PATH={self.plugins['host-local'].parent}")
        result = None
        for plugin in plugins:
            request = json.dumps({**network, **plugin, "runtimeConfig": ports, "prevResult": result})
            result = json.loads(self.host.run(*environment, self.plugins[plugin["type"]], stdin=request))
        cached = {"containerId": sandbox, "networkName": network["name"], "capabilityArgs": ports, "result": result}
        cached["cniArgs"] = [["K8S_POD_NAMESPACE", INGRESS_NAMESPACE]]
        self.write(f"{CNI_RESULTS[CRI_DOCKERD]}/{sandbox}-eth0", json.dumps(cached))
        listener = self.stack.enter_context(pod.call(lambda: socket.create_server(("", 8000))))
        return result["interfaces"][0]["name"], listener

    def set_health(self, component, **fields):
        health = {**self.view.health, component: replace(self.view.health[component], **fields)}
        self.view = replace(self.view, health=health)

    def request_restart(self, process):
        self.restarts.append(process.container_id)
        self.host.shell(self.scripts[process.container_id])
        self.set_health(process.container_id, since=self.now)

    def report_condition(self, name, message):
        self.conditions[name] = message

    def emit_event(self, kind, message):
        self.events.append(kind)

    def run_rounds(self, count):
        for _ in range(count):
            self.now += CHECK_INTERVAL_SECONDS
            self.host.call(lambda: asyncio.run(self.repair.reconcile(self.now)))

    def is_serving(self, port=80):
        return self.client.call(lambda: asyncio.run(can_connect(NODE_ADDRESS, port)))

    def list_routes(self):
        routes = json.loads(self.host.shell("ip -j -4 route show table all"))
        return {(route["dst"], route["dev"], route.get("gateway")) for route in routes}


def build_healthy_view():
    world = World(tuple(build_node(number, asks_questions=True) for number in (1, 2)), build_cluster(workers={}))
    world.run()
    assignment = world.assignments["id-lab-1"]
    containers = {
        task.container_name: Container(
            task.component, task.container_name, "lab", task.component, task.hash, task.image, ContainerStatus.RUNNING
        )
        for task in assignment.tasks
    }
    health = {task.component: ContainerHealth(0, 0, 0, healthy=True) for task in assignment.tasks}
    return View(PersistentState(assignment), containers=containers, health=health)


@pytest.fixture(scope="module")
def plugins():
    return {name: ImageBuilder().build_binary(name) for name in ("ptp", "host-local", "portmap")}


@pytest.fixture
def node(tmp_path, plugins):
    with ExitStack() as stack:
        node = Node(tmp_path, plugins, stack)
        node.interface, node.listener = node.add_pod("aa11")
        node.run_rounds(2)
        assert node.is_serving()
        assert not node.events
        yield node


@pytest.mark.parametrize(
    ("damage", "restarts"),
    [
        ("nft flush ruleset; iptables -t nat -F", ["flannel", "kube-proxy"]),
        ("nft flush table ip kube-proxy", ["kube-proxy"]),
        ('saved=$(nft list table ip kube-proxy); nft delete table ip kube-proxy; nft "$saved"', ["kube-proxy"]),
        ("iptables -t nat -F PREROUTING", []),
        ("sysctl -w net.ipv4.ip_forward=0", []),
        ("sysctl -w net.ipv4.conf.POD.forwarding=0", []),
        ("ip route flush root 10.244.0.0/16", []),
        ("ip link set POD down", []),
        ("ip address flush dev POD", []),
        ("ip link delete flannel.1", ["flannel"]),
        ("ip link set flannel.1 down; ip link set flannel.1 up", ["flannel"]),
    ],
)
def test_damage_is_repaired_each_time(node, damage, restarts):
    routes = node.list_routes()
    for count in (1, 2):
        node.host.shell(damage.replace("POD", node.interface))
        node.run_rounds(3)
        assert node.is_serving()
        assert node.list_routes() == routes
        assert sorted(node.restarts) == sorted(restarts * count)
        assert node.events == ["pod-network-restored"] * count
    assert not node.conditions


def test_flush_while_the_agent_was_stopped_is_repaired(node):
    node.host.shell("nft flush ruleset; iptables -t nat -F")
    assert not node.is_serving()
    node.restart_agent()
    node.run_rounds(2)
    assert not node.restarts, "new processes get time to write their rules"
    node.run_rounds(3)
    assert sorted(node.restarts) == ["flannel", "kube-proxy"]
    assert node.is_serving()


def test_saved_rules_of_a_deleted_pod_do_not_take_the_port(node):
    saved = node.host.run("iptables-save")
    node.host.shell(f"ip link delete {node.interface}")
    node.add_pod("bb22")
    node.host.run("iptables-restore", stdin=saved)
    node.run_rounds(2)
    assert node.is_serving()


def test_interface_that_outlived_its_lease_loses_the_route(node):
    """The removal of a runtime can miss a sandbox that was still being created."""
    node.listener.close()
    shutil.rmtree(node.paths.resolve("/leases"))
    node.paths.resolve(f"{CNI_RESULTS[CRI_DOCKERD]}/aa11-eth0").unlink()
    node.add_pod("bb22", host_port=81)
    assert not node.is_serving(81)
    node.run_rounds(3)
    assert node.is_serving(81)


def test_two_pods_with_one_address_are_reported_and_do_not_alternate(node):
    shutil.rmtree(node.paths.resolve("/leases"))
    node.add_pod("bb22", host_port=81)
    routes = node.list_routes()
    for _ in range(15):
        node.run_rounds(1)
        assert node.list_routes() == routes
    assert node.conditions[POD_NETWORK_REPAIR]


def test_crash_of_nft_restarts_nothing(node, tmp_path, monkeypatch):
    (tmp_path / "nft").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(HostFailure):
        node.run_rounds(3)
    assert not node.restarts


def test_running_pod_without_a_cached_result_keeps_its_port(node):
    node.add_pod("bb22", host_port=81)
    node.paths.resolve(f"{CNI_RESULTS[CRI_DOCKERD]}/bb22-eth0").unlink()
    node.run_rounds(3)
    assert node.is_serving(81)


def test_only_host_ports_are_repaired_without_an_api_server(node):
    node.set_health("kubelet", healthy=False)
    node.host.shell("nft flush ruleset; iptables -t nat -F")
    node.run_rounds(3)
    assert (node.restarts, node.is_serving()) == ([], True)
    node.set_health("kubelet", healthy=True)
    node.run_rounds(2)
    assert sorted(node.restarts) == ["flannel", "kube-proxy"]


def test_node_that_is_being_removed_is_not_repaired(node):
    tasks = tuple(task for task in node.view.assignment.tasks if task.component != "kubelet")
    node.view = replace(node.view, persistent=PersistentState(replace(node.view.assignment, tasks=tasks)))
    node.host.shell("nft flush ruleset; iptables -t nat -F")
    node.run_rounds(3)
    assert (node.events, node.is_serving()) == ([], False)


def test_failing_repair_backs_off_and_is_reported(node):
    node.scripts["kube-proxy"] = "true"
    node.host.shell("nft delete table ip kube-proxy")
    node.run_rounds(15)
    assert node.restarts == ["kube-proxy"] * 3
    assert node.conditions[POD_NETWORK_REPAIR]
    assert len(node.events) == 1
    node.host.shell(STARTUP_SCRIPTS["kube-proxy"])
    node.run_rounds(1)
    assert not node.conditions[POD_NETWORK_REPAIR]


def test_blocked_ingress_port_is_reported_only_while_the_pod_responds(node):
    async def find_address():
        return NODE_ADDRESS

    def check_ports():
        node.host.call(lambda: asyncio.run(monitor.check_ports()))
        return node.conditions.get(INGRESS_HOST_PORTS, "")

    monitor = IngressMonitor(AttachmentReader(node.paths), find_address, node.report_condition)
    assert [check_ports() for _ in range(3)] == ["", "", ""]
    node.host.shell("iptables -t nat -I OUTPUT -p tcp --dport 80 -j RETURN")
    assert [check_ports() for _ in range(3)] == ["", "", "80"]
    node.listener.close()
    assert check_ports() == ""
