"""Real components outlive the certificates that they started with, without a restart.

The tests run in order on three control plane nodes. The wait for the expiry also tests the restart of hung components,
on the last node only.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from cryptography import x509

from fairlead_cli.lab.names import Lab
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.desired.certificates import AGENT_CLIENT
from fairlead_testing.lab import workloads
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.credentials import Credential, Endpoint
from fairlead_testing.lab.hung_components import hang_components, wait_for_liveness_restarts
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.server_network import get_process_directory
from fairlead_testing.lab.short_certificates import LIFETIME_SECONDS, write_startup_hook
from fairlead_testing.lab.workloads import build_pod, eventually

LAB = Lab("expiry", 3, control_planes=3)
UNTOUCHED_NODES = LAB.nodes[:-1]
API_CLIENTS = {"kubelet", "kube-proxy", "flanneld", "coredns", "kube-scheduler", "kube-controller"}
"""Process names, which the kernel truncates."""
TLS_PORTS = (
    ports.ETCD_CLIENT,
    ports.ETCD_PEER,
    ports.APISERVER,
    ports.API_PROXY,
    ports.KUBELET,
    ports.CONTROLLER_MANAGER,
    ports.SCHEDULER,
    443,  # Services: the API server for pods, and metrics-server for the API server
)
TLS_SELECTOR = " or ".join(f"dport = :{port}" for port in TLS_PORTS)
LIST_COMPONENTS = "docker ps --quiet --filter label=fairlead.component"


@dataclass(frozen=True)
class FirstState:
    """The expiry of the first certificates, a copy of one of them, and the containers that started with them."""

    expires_at: float
    credential: Credential
    runs: list[set[str]]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    directory = tmp_path_factory.mktemp("hook")
    write_startup_hook(directory)
    with ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PYTHONPATH", str(directory), prepend=":")
            cluster = stack.enter_context(run_lab(LAB))
        yield cluster


@pytest.fixture(scope="module", autouse=True)
def first(servers: LabCluster) -> FirstState:
    [expires_at] = {certificate.not_valid_after_utc.timestamp() for certificate in read_certificates(servers)}
    assert expires_at < time.time() + LIFETIME_SECONDS
    credential = Credential(servers.shell(LAB.nodes[0], f"cat {AGENT_CLIENT} {paths.get_key_path(AGENT_CLIENT)}"))
    assert credential.is_accepted_by(get_apiserver(servers))
    servers.wait_until_ready()
    return FirstState(expires_at, credential, list_runs(servers))


def get_apiserver(servers: LabCluster) -> Endpoint:
    return Endpoint(LAB.nodes[0], servers.address(LAB.nodes[0]), ports.APISERVER, "/api/v1/nodes")


def read_certificates(servers: LabCluster) -> list[x509.Certificate]:
    script = f"find {paths.ROOT} -name '*.crt' ! -name '*ca.crt' -exec cat {{}} +"
    return x509.load_pem_x509_certificates("".join(servers.shell(node, script) for node in LAB.nodes).encode())


def list_runs(servers: LabCluster) -> list[set[str]]:
    script = f"docker inspect --format '{{{{.Name}}}} {{{{.State.StartedAt}}}}' $({LIST_COMPONENTS})"
    return [set(servers.shell(node, script).splitlines()) for node in UNTOUCHED_NODES]


def run_ss(node: str, *options: str, selector: str = TLS_SELECTOR) -> str:
    """Run `ss` on the TLS connections that the components of a lab server have opened."""
    enter = ("nsenter", f"--net={get_process_directory(node)}/ns/net")
    command = (*enter, "ss", "--tcp", "--numeric", "--no-header", *options, "state", "established", f"( {selector} )")
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout


def has_reconnected(node: str) -> bool:
    connections = run_ss(node, "--processes")
    return all(f'"{name}"' in connections for name in API_CLIENTS)


def assert_new_workload_works(servers: LabCluster, name: str) -> None:
    """Check a new Service and a new NetworkPolicy, which every component must learn about from an API server."""
    kube = servers.kubectl.in_namespace(name)
    kube("create", "namespace", name)
    client_node, web_node = UNTOUCHED_NODES
    kube.apply_objects(build_pod("client", client_node), build_pod("web", web_node), workloads.build_service("web"))
    workloads.wait_for_value(lambda: kube.connect("client", "web"), workloads.OPEN)
    kube("logs", "web")
    kube.apply_objects(workloads.build_network_policy("web", policyTypes=["Ingress"]))
    workloads.wait_for_value(lambda: kube.connect("client", "web"), workloads.DROPPED)
    eventually(lambda: kube.try_run("top", "pod", "web").ok, "metrics-server has scraped the new pod")


def test_hung_components_are_restarted(servers: LabCluster, first: FirstState) -> None:
    """A leader on another node exits if it was connected to the node's API server, which stops responding."""
    hung = hang_components(servers, LAB.nodes[-1])
    taints = ("get", "node", hung.node, "--request-timeout=10s", "--output=jsonpath={.spec.taints}")

    def has_leader_noticed() -> bool:
        for node in UNTOUCHED_NODES:  # A standby would otherwise wait for that API server until it recovers.
            run_ss(node, "--kill", selector=f"dst {servers.address(hung.node)}:{ports.APISERVER}")
        return "unreachable" in servers.kubectl.try_run(*taints).output

    eventually(has_leader_noticed, "a leader has noticed the node")
    runs = list_runs(servers)
    restarted = {run.split()[0] for before, after in zip(first.runs, runs, strict=True) for run in before ^ after}
    assert restarted <= {"/fairlead-kube-controller-manager", "/fairlead-kube-scheduler"}
    first.runs[:] = runs
    wait_for_liveness_restarts(servers, hung)


def test_components_work_on_open_connections_after_the_expiry(servers: LabCluster, first: FirstState) -> None:
    apiserver = get_apiserver(servers)
    eventually(lambda: time.time() > first.expires_at + 1, "the first certificates expire", LIFETIME_SECONDS)
    assert not first.credential.is_accepted_by(apiserver)
    assert_new_workload_works(servers, "open")


def test_components_work_on_new_connections_after_the_expiry(servers: LabCluster, first: FirstState) -> None:
    assert time.time() > first.expires_at
    closed = [run_ss(node, "--kill") for node in LAB.nodes]
    assert all(f":{ports.ETCD_PEER}" in text for text in closed), "the kernel needs CONFIG_INET_DIAG_DESTROY"
    eventually(lambda: all(map(has_reconnected, LAB.nodes)), "the components reconnect")
    servers.wait_until_ready()
    assert_new_workload_works(servers, "new")
    servers.run("snapshot", "create", LAB.name)
    assert list_runs(servers) == first.runs


def test_no_component_has_presented_an_expired_certificate(servers: LabCluster, first: FirstState) -> None:
    """The logs also cover flannel and the standby scheduler, whose failure no workload would notice."""
    script = f"for id in $({LIST_COMPONENTS}); do docker logs --since {first.expires_at} $id 2>&1; done"
    lines = (line for node in LAB.nodes for line in servers.shell(node, script).splitlines())
    own_serial = str(x509.load_pem_x509_certificate(first.credential.pem.encode()).serial_number)
    assert [line for line in lines if "certificate has expired" in line and own_serial not in line] == []


def test_rotation_changes_every_serial_number(servers: LabCluster) -> None:
    before = {certificate.serial_number for certificate in read_certificates(servers)}
    servers.run("certs", "rotate", LAB.name, "--yes", LAB.name)
    after = {certificate.serial_number for certificate in read_certificates(servers)}
    assert (len(after), after & before) == (len(before), set())
