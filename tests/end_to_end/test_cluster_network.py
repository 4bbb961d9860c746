"""Pods, Services, NodePorts and DNS across the nodes of the default installation, from pods and from hosts."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from itertools import permutations
from typing import Any

import pytest

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.node_pods import APISERVER_CONNECT_SCRIPT, NGINX_GREETING, SELECTOR, run_node_pods

SERVICE, SERVICE_PORT = "each", 8080
PAYLOAD_SIZE = "1M"  # Much larger than any MTU, so full-size packets must get through.
# A new Service takes a moment to reach every node.
FETCH_SCRIPT = """\
try=0
until exec 3<>/dev/tcp/{host}/{port}; do try=$((try + 1)); [ $try -lt 50 ] || exit 1; sleep 0.2; done 2>/dev/null
printf 'GET /{path} HTTP/1.0\\r\\nX-Filler: {filler}\\r\\n\\r\\n' >&3
timeout 20 cat <&3"""
FIND_APT_MIRROR = "grep -rhoE 'https?://[^/ ]+' /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | head -n 1"


def build_fetch_script(host: str, port: int = 80, path: str = "", filler: int = 0) -> str:
    """Build a bash script that prints an HTTP response. `filler` is the length of an extra request header."""
    return FETCH_SCRIPT.format(host=host, port=port, path=path, filler="x" * filler)


def fetch_on_host(installed: LabCluster, node: str, host: str, port: int) -> str:
    return installed.shell(node, f"bash <<'END'\n{build_fetch_script(host, port)}\nEND\n")


@pytest.fixture(scope="module")
def pod_ips(installed: LabCluster) -> Iterator[dict[str, str]]:
    """The IP address of the pod `on-NODE`, by node."""
    with run_node_pods(installed) as addresses:
        yield addresses


@pytest.fixture(scope="module")
def service(installed: LabCluster, admin: Kubectl, pod_ips: dict[str, str]) -> Iterator[Any]:
    """The spec of a NodePort Service for all pods."""
    ports = (f"--port={SERVICE_PORT}", "--target-port=80", "--type=NodePort")
    admin("expose", "pod", f"on-{installed.node}", f"--name={SERVICE}", f"--selector={SELECTOR}", *ports)
    yield installed.get("service", SERVICE)["spec"]
    admin("delete", "service", SERVICE)


def test_pods_of_all_nodes_exchange_payloads_larger_than_the_mtu(admin: Kubectl, pod_ips: dict[str, str]) -> None:
    create = f"head -c {PAYLOAD_SIZE} /dev/urandom | tee /usr/share/nginx/html/payload | sha256sum"
    digests = {node: admin.run_in(f"on-{node}", create) for node in pod_ips}

    for client, server in permutations(pod_ips, 2):
        fetch = build_fetch_script(pod_ips[server], path="payload", filler=4000)
        digest = admin.run_in(f"on-{client}", f"{fetch} | tail -c {PAYLOAD_SIZE} | sha256sum")
        assert digest == digests[server], f"{server} from {client}"


def test_pod_logs_the_source_address_of_the_client_pod(admin: Kubectl, pod_ips: dict[str, str]) -> None:
    """NetworkPolicies and access logs depend on pod traffic not being subject to NAT."""
    client, server, _ = pod_ips
    admin.run_in(f"on-{client}", build_fetch_script(pod_ips[server], path="who-asks"))

    lines = admin("logs", f"on-{server}").splitlines()
    assert [line.split()[0] for line in lines if '"GET /who-asks HTTP/1.0" 404' in line] == [pod_ips[client]]


def test_every_pod_reaches_a_service_and_the_api_server(installed: LabCluster, admin: Kubectl, service: Any) -> None:
    for node in installed.nodes:
        for host in (service["clusterIP"], f"{SERVICE}.default"):
            assert NGINX_GREETING in admin.run_in(f"on-{node}", build_fetch_script(host, SERVICE_PORT)), node
        assert admin.run_in(f"on-{node}", APISERVER_CONNECT_SCRIPT) == "open"


def test_every_host_reaches_a_service_and_all_pods(
    installed: LabCluster, pod_ips: dict[str, str], service: Any
) -> None:
    targets = [(service["clusterIP"], SERVICE_PORT), *((address, 80) for address in pod_ips.values())]

    for node in installed.nodes:
        for host, port in targets:
            assert NGINX_GREETING in fetch_on_host(installed, node, host, port), f"{host} from {node}"


def test_node_port_is_reachable_only_from_the_nodes(installed: LabCluster, service: Any) -> None:
    port = service["ports"][0]["nodePort"]

    for address in map(installed.address, installed.nodes):
        for node in installed.nodes:
            assert NGINX_GREETING in fetch_on_host(installed, node, address, port), f"{address} from {node}"
        with pytest.raises(TimeoutError):
            socket.create_connection((address, port), timeout=1).close()


def test_every_pod_resolves_services_and_external_names(admin: Kubectl, pod_ips: dict[str, str]) -> None:
    api_server = admin.read("service/kubernetes", ".spec.clusterIP")
    expected = dict.fromkeys(("kubernetes", "kubernetes.default", "kubernetes.default.svc.cluster.local"), api_server)
    expected["kube-dns.kube-system"] = admin.in_namespace("kube-system").read("service/kube-dns", ".spec.clusterIP")

    for pod in (f"on-{node}" for node in pod_ips):
        assert {name: admin.run_in(pod, f"getent ahostsv4 {name}").split()[0] for name in expected} == expected
        external_host = admin.run_in(pod, FIND_APT_MIRROR).rpartition("/")[2]
        assert admin.run_in(pod, f"getent ahostsv4 {external_host}")


def test_exec_and_logs_reach_the_pods_of_every_node(admin: Kubectl, pod_ips: dict[str, str]) -> None:
    for node in pod_ips:
        admin.run_in(f"on-{node}", f"echo seen-on-{node} > /proc/1/fd/1")
        assert f"seen-on-{node}" in admin("logs", f"on-{node}")
