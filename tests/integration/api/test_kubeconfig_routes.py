"""Every kubeconfig gets addresses that respond. By default, nothing listens at the nodes' own addresses."""

import json
import ssl
import threading
from contextlib import ExitStack
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest

from fairlead_cli.install import workstation
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.plans import Plan
from fairlead_cli.kubeconfigs import routes as kubeconfig_routes
from fairlead_cli.kubeconfigs.issuing import write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import get_default_path, get_servers, read_kubeconfig
from fairlead_cli.local_state import contexts
from fairlead_controller.api.actions import kubeconfigs
from fairlead_controller.pki.cluster import issue_kubeconfig_certificate
from fairlead_controller.pki.signing import CertificateProfile
from fairlead_controller.plan.status.api_endpoints import ApiEndpoint
from fairlead_testing.install_servers import build_server
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

pytestmark = pytest.mark.slow
PRIVATE = {"lab-1": "127.0.1.1", "lab-2": "127.0.1.2"}
PUBLIC = {"lab-1": "127.0.2.1", "lab-2": "127.0.2.2"}
BY_PUBLIC_ADDRESS = {"": PUBLIC["lab-1"], **PUBLIC}


class Ready(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(401)
        self.end_headers()


class Cluster:
    """The API servers of cluster `lab`, and the installer's view of its servers."""

    def __init__(self, beside, stack):
        self.beside = beside
        self.stack = stack
        self.port = reserve_port()
        self.nodes = dict(PRIVATE)
        self.access = FleetAccess("", cluster="lab", context=contexts.find("test"))
        self.access.fleet_endpoint = self.access.context.endpoint
        self.paths = (get_default_path(), workstation.get_emergency_path(self.access))

    def list_endpoints(self, _state):
        return [ApiEndpoint(f"https://{address}:{self.port}", node) for node, address in self.nodes.items()]

    def serve(self, node, address):
        key, stamp = generate_key(), self.beside.server.authority.stamp()
        profile = CertificateProfile(
            "kube-apiserver", dns_names=("kubernetes",), ip_addresses=(PRIVATE[node],), server=True, days=1
        )
        pem, _ = self.beside.store(
            lambda store: issue_kubeconfig_certificate(store, "lab", profile, build_csr(key), stamp)
        )
        (path := self.beside.folder / "server.pem").write_bytes(pem + encode_key_pem(key))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(path)
        server = self.stack.enter_context(HTTPServer((address, self.port), Ready))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.stack.callback(server.shutdown)

    def serve_publicly(self):
        for node, address in PUBLIC.items():
            self.serve(node, address)

    def list_servers(self, names=PUBLIC):
        hosts = {node: Mock(target=node, find_public_name=lambda node=node: names[node]) for node in names}
        return [build_server(host=host, hostname=node) for node, host in hosts.items()]

    def install(self, names=PUBLIC):
        workstation.write_kubeconfigs(self.list_servers(names), self.access, lambda _: None)

    def repair(self):
        repairs = workstation.find_route_repairs(self.list_servers(), self.access)
        for path, config in repairs.items():
            write_kubeconfig(path, config)
        return len(repairs)


@pytest.fixture
def lab(beside, fairlead, spec, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "merged"))
    for node in (*PRIVATE, "lab-3"):
        beside.agent(node)
    spec.write_text(
        "{apiVersion: fairlead/v1, kind: Cluster, metadata: {name: lab}, "
        "spec: {kubernetes: v1.37.2, controlPlane: {count: 3, schedulable: true}}}"
    )
    result = fairlead("apply", "-f", "cluster.yaml")
    assert result.code == 0, result.err
    with ExitStack() as stack:
        cluster = Cluster(beside, stack)
        monkeypatch.setattr(kubeconfigs, "list_api_endpoints", cluster.list_endpoints)
        monkeypatch.setattr(kubeconfig_routes, "API_SERVER_PORT", cluster.port)
        yield cluster


def read_hosts(config):
    """Return the host of each node's context. The key of the default context is empty."""
    return {name.partition("@")[2]: urlsplit(item["server"]).hostname for name, item in get_servers(config).items()}


def read_files(lab):
    return [read_hosts(read_kubeconfig(path)) for path in lab.paths]


def test_each_context_gets_the_public_address_of_its_own_node(lab):
    lab.serve_publicly()
    lab.install({"lab-1": PUBLIC["lab-2"], "lab-2": PUBLIC["lab-1"]})
    assert read_files(lab) == [BY_PUBLIC_ADDRESS] * 2
    assert lab.repair() == 0


def test_own_address_is_preferred(lab):
    lab.serve_publicly()
    lab.serve("lab-2", PRIVATE["lab-2"])
    lab.install()
    assert read_files(lab) == [BY_PUBLIC_ADDRESS | {"lab-2": PRIVATE["lab-2"]}] * 2


def test_single_control_plane_node_need_not_be_the_first_server(lab):
    del lab.nodes["lab-1"]
    lab.serve("lab-2", PUBLIC["lab-2"])
    lab.install()
    assert read_files(lab) == [{"": PUBLIC["lab-2"]}] * 2


def test_api_server_that_starts_later_gets_its_route_from_the_next_probe(lab):
    lab.serve("lab-2", PUBLIC["lab-2"])
    lab.install()
    lab.serve("lab-1", PUBLIC["lab-1"])
    assert lab.repair() == 2
    assert read_files(lab) == [{"": PUBLIC["lab-2"], **PUBLIC}] * 2


def test_tunnel_is_replaced_once_another_address_works(lab):
    lab.serve("lab-1", "127.0.0.1")
    lab.install()
    for path in lab.paths:
        config = read_kubeconfig(path)
        tunnel = kubeconfig_routes.build_route(f"127.0.0.1:{lab.port}")
        kubeconfig_routes.copy_routes({"fairlead-lab": tunnel}, config)
        write_kubeconfig(path, config)
    lab.serve_publicly()
    lab.repair()
    assert read_files(lab) == [BY_PUBLIC_ADDRESS] * 2


def test_closed_api_port_gets_a_tunnel_although_the_controller_responds(lab, monkeypatch):
    monkeypatch.setattr(FleetAccess, "tunnel_ports", (0, lab.port))
    lab.serve("lab-1", "127.0.0.1")
    lab.install()
    assert [hosts[""] for hosts in read_files(lab)] == ["127.0.0.1"] * 2
    workstation.add_tunnel_note(plan := Plan(), lab.list_servers()[0], lab.access)
    assert "tunnel" in plan.result


def test_bypass_of_a_load_balancer_is_reported_and_ends_once_it_responds(lab, fairlead):
    lab.nodes = {"": PRIVATE["lab-1"]}
    lab.serve_publicly()
    lab.install()
    assert PUBLIC["lab-1"] in fairlead("kubeconfig", "lab", "--merge").err
    lab.serve("lab-1", PRIVATE["lab-1"])
    lab.repair()
    assert read_files(lab) == [{"": PRIVATE["lab-1"]}] * 2


def test_later_kubeconfigs_keep_the_routes_even_during_an_outage(lab, fairlead):
    lab.serve_publicly()
    lab.install()
    for _ in ("running", "stopped"):
        assert fairlead("kubeconfig", "lab", "--merge").code == 0
        assert read_files(lab) == [BY_PUBLIC_ADDRESS] * 2
        for options in (("--static",), ("--read-only",)):
            assert (
                read_hosts(json.loads(fairlead("kubeconfig", "lab", *options, "-o", "json").out)) == BY_PUBLIC_ADDRESS
            )
        lab.stack.close()
    assert "fairlead cluster tunnel" in fairlead("kubeconfig", "lab").err


@pytest.mark.parametrize("origin", ["spec", "nodes"])
def test_other_workstation_learns_the_addresses_from_the_controller(lab, beside, fairlead, spec, monkeypatch, origin):
    lab.serve_publicly()
    if origin == "spec":
        spec.write_text(spec.read_text().replace("schedulable", f"extraSANs: {[*PUBLIC.values()]}, schedulable"))
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    else:
        monkeypatch.setattr("fairlead_controller.api.views.messages.is_public_address", lambda item: item.is_loopback)
        for name, address in PUBLIC.items():
            node = beside.store(lambda stored, name=name: stored.nodes.get_by_name(name))
            node = replace(node, facts=replace(node.facts, addresses=(node.address, "172.17.0.1", address)))
            beside.store(lambda stored, node=node: stored.nodes.put(node))
    assert fairlead("kubeconfig", "lab", "--merge").code == 0
    assert read_hosts(read_kubeconfig(get_default_path())) == BY_PUBLIC_ADDRESS
