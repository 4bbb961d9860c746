"""Pods, Services, NodePorts and DNS across nodes, tested over TCP from pods and from hosts."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import try_command
from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.cluster import LabCluster

WELCOME_TEXT = "Welcome to nginx!"
PAYLOAD_BYTES = 1 << 20  # Much larger than any MTU, so full-size packets must get through.
# A new Service takes a moment to reach every node.
FETCH_SCRIPT = """\
try=0
until exec 3<>/dev/tcp/{host}/{port}; do try=$((try + 1)); [ $try -lt 50 ] || exit 1; sleep 0.2; done 2>/dev/null
printf 'GET /{path} HTTP/1.0\\r\\nX-Filler: {filler}\\r\\n\\r\\n' >&3
timeout 20 cat <&3"""


def build_fetch_script(host: str, port: int, path: str = "", filler: int = 0) -> str:
    """Build a bash script that prints an HTTP response. `filler` is the length of an extra request header."""
    return FETCH_SCRIPT.format(host=host, port=port, path=path, filler="x" * filler)


class NginxPods:
    """An nginx pod on each node, with one Service in front of all of them."""

    def __init__(self, lab: LabCluster) -> None:
        self.lab = lab
        self.nodes = lab.nodes

    def create(self) -> None:
        """Create the pods and the Service, and wait until the pods are Ready."""
        for node in self.nodes:
            self.lab.kubectl("create", "-f", "-", stdin=json.dumps(build_node_pod(node)))
        self.lab.kubectl("expose", "pod", f"on-{self.nodes[0]}", "--name=each", "--type=NodePort", "--port=8080",
                         "--target-port=80", "--selector=app=each")  # fmt: skip
        names = [f"pod/on-{node}" for node in self.nodes]
        self.lab.kubectl("wait", "--for=condition=Ready", *names, "--timeout=120s")

    def remove(self) -> None:
        """Delete the pods and the Service if they exist."""
        self.lab.kubectl("delete", "service,pod", "--selector=app=each", "--timeout=60s")

    def get_pod_ip(self, node: str) -> str:
        """Return the IP address of the pod on a node."""
        return str(self.lab.get("pod", f"on-{node}")["status"]["podIP"])

    def run_script(self, node: str, script: str) -> str:
        """Run a bash script in the pod on a node and return its output."""
        return self.lab.kubectl("exec", "-i", f"on-{node}", "--", "bash", stdin=script)

    @property
    def service_ip(self) -> str:
        """The cluster IP of the Service."""
        return str(self.lab.get("service", "each")["spec"]["clusterIP"])

    @property
    def node_port(self) -> int:
        """The Service's port on every node."""
        return int(self.lab.get("service", "each")["spec"]["ports"][0]["nodePort"])


def build_node_pod(node: str) -> dict[str, object]:
    """Build a pod that is pinned to a node and tolerates all taints."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"on-{node}", "labels": {"app": "each"}},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "nginx", "image": "nginx"}],
        },
    }


@pytest.fixture(scope="module")
def pods(lab: LabCluster) -> Iterator[NginxPods]:
    """A running pod on each node."""
    nginx_pods = NginxPods(lab)
    nginx_pods.remove()
    nginx_pods.create()
    yield nginx_pods
    nginx_pods.remove()


NODE_PAIRS = [(one, other) for one in (1, 2, 3) for other in (1, 2, 3) if one != other]
SERVERS = ["lab-1", "lab-2", "lab-3"]


@pytest.mark.parametrize(("one", "other"), NODE_PAIRS)
def test_pods_of_different_nodes_reach_each_other(pods: NginxPods, one: int, other: int) -> None:
    assert WELCOME_TEXT in pods.run_script(f"lab-{one}", build_fetch_script(pods.get_pod_ip(f"lab-{other}"), 80))


def test_pod_sees_the_source_address_of_the_client_pod(pods: NginxPods) -> None:
    """NetworkPolicies and access logs depend on pod traffic not being subject to NAT."""
    pods.run_script("lab-2", build_fetch_script(pods.get_pod_ip("lab-3"), 80, "who-asks"))
    log_lines = pods.lab.kubectl("logs", "on-lab-3").splitlines()
    client_ips = [line.split()[0] for line in log_lines if '"GET /who-asks HTTP/1.0" 404' in line]
    assert client_ips == [pods.get_pod_ip("lab-2")]


@pytest.mark.parametrize(("one", "other"), [("lab-2", "lab-3"), ("lab-3", "lab-1"), ("lab-1", "lab-2")])
def test_payload_larger_than_the_mtu_arrives_intact(pods: NginxPods, tmp_path: Path, one: str, other: str) -> None:
    content = os.urandom(PAYLOAD_BYTES)
    (tmp_path / "payload").write_bytes(content)
    pods.lab.kubectl("cp", str(tmp_path / "payload"), f"on-{other}:/tmp/payload")
    document_root = "$(sed -n 's/^ *root *\\([^;]*\\);.*/\\1/p' /etc/nginx/conf.d/default.conf | head -n 1)"
    pods.run_script(other, f"cp /tmp/payload {document_root}/payload; chmod 644 {document_root}/payload")
    script = build_fetch_script(pods.get_pod_ip(other), 80, "payload", filler=4000) + " | sed '1,/^\\r$/d' | sha256sum"
    assert pods.run_script(one, script).split()[0] == hashlib.sha256(content).hexdigest()


@pytest.mark.parametrize("node", SERVERS)
def test_service_is_reachable_from_pods_by_address_and_name(pods: NginxPods, node: str) -> None:
    assert WELCOME_TEXT in pods.run_script(node, build_fetch_script(pods.service_ip, 8080))
    assert WELCOME_TEXT in pods.run_script(node, build_fetch_script("each.default.svc.cluster.local", 8080))


@pytest.mark.parametrize("node", SERVERS)
def test_service_and_pods_are_reachable_from_hosts(pods: NginxPods, node: str) -> None:
    for host, port in ((pods.service_ip, 8080), *((pods.get_pod_ip(other), 80) for other in SERVERS)):
        assert WELCOME_TEXT in run_bash_on_host(node, build_fetch_script(host, port)), f"{host} from {node}"


@pytest.mark.parametrize("node", SERVERS)
def test_node_port_is_reachable_on_every_node_from_anywhere(pods: NginxPods, node: str) -> None:
    position = pods.nodes.index(node)
    address = str(network.require_addresses(pods.lab.lab).get_server_address(position))
    script = build_fetch_script(address, pods.node_port)
    assert WELCOME_TEXT in try_command(["bash", "-c", script], timeout=30).output
    for other in SERVERS:
        assert WELCOME_TEXT in run_bash_on_host(other, script), f"{node} from {other}"


def run_bash_on_host(node: str, script: str) -> str:
    """Run a bash script on a node's host and return its output."""
    return docker.try_run("exec", "-i", node, "bash", timeout=40, stdin=script).output


@pytest.mark.parametrize("node", SERVERS)
@pytest.mark.parametrize(
    ("name", "address"),
    [
        ("kubernetes", "10.96.0.1"),
        ("kube-dns.kube-system.svc.cluster.local", "10.96.0.10"),
        ("www.example.internal", "192.0.2.80"),
    ],
)
def test_cluster_names_resolve_on_each_node(pods: NginxPods, node: str, name: str, address: str) -> None:
    assert pods.run_script(node, f"getent ahostsv4 {name}").split()[0] == address


@pytest.mark.parametrize("node", SERVERS)
def test_external_names_resolve_on_each_node(pods: NginxPods, node: str) -> None:
    find_mirror = "grep -rhoE 'https?://[^/ ]+' /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | head -n 1"
    external_host = pods.run_script(node, find_mirror).strip().rpartition("/")[2]
    assert pods.run_script(node, f"getent ahostsv4 {external_host}").split()


@pytest.mark.parametrize("node", SERVERS)
def test_exec_and_logs_reach_the_pods_of_every_node(pods: NginxPods, node: str) -> None:
    pods.run_script(node, f"echo seen-on-{node} > /proc/1/fd/1")
    assert f"seen-on-{node}" in pods.lab.kubectl("logs", f"on-{node}")


@pytest.mark.parametrize("node", SERVERS)
def test_a_pod_reaches_the_apiserver_from_every_node(pods: NginxPods, node: str) -> None:
    assert "opened" in pods.run_script(node, "exec 3<>/dev/tcp/kubernetes.default/443 && echo opened")
