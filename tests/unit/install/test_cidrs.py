"""`install` chooses CIDRs that are free on all servers, and refuses a spec whose CIDRs are not, before its prompt."""

import json
import re
from ipaddress import ip_network

import pytest

from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.cidrs import read_used_networks
from fairlead_cli.install.images import choose_images
from fairlead_cli.install.installation import Installation
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.install_servers import DirectoryHost, build_server, write_programs
from fairlead_testing.planner.spec_text import parse_config
from fairlead_wire.errors import Refused

DEFAULTS = ("10.244.0.0/16", "10.96.0.0/12")
SPEC = """apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec: {kubernetes: v1.37.2, controlPlane: {count: 1}, network: %s}
"""
PRIVATE = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"]
TAILSCALE = [{"dst": "100.100.100.100", "dev": "tailscale0", "table": "52"}]


def build_routed_server(routes=(), number=1, lines="", **facts):
    """Return a server with routes, each of which is a destination on eth1 or an entry of `ip -j route`."""
    entries = [{"dst": route, "dev": "eth1"} if isinstance(route, str) else route for route in routes]
    server = build_server(number, **facts)
    output = f"routes4={json.dumps(entries)}\n{lines}"
    server.host.read = lambda function, *_: output if function == "print_used_networks" else ""
    return server


def choose(*servers):
    return read_used_networks(servers, "192.0.2.1").choose_cidrs()


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that plans an installation, and returns the plan and the network of its spec."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr("fairlead_cli.install.installation.check_connections", lambda *_: [])
    monkeypatch.setattr("fairlead_cli.install.installation.checks.check_build", lambda *_: [])

    def plan(*servers, network=None, skipped=()):
        path = tmp_path / "cluster.yaml"
        if network:
            path.write_text(SPEC % network)
        installation = Installation(servers, choose_images(servers[0], None, ""), FleetAccess("", skipped), path)
        return installation.build_plan(), parse_spec(installation._spec_yaml, {}, path.name).spec.network

    return plan


@pytest.mark.parametrize(
    ("routes", "expected"),
    [
        ([], DEFAULTS),
        ([{"dst": "10.0.0.0/16", "gateway": "10.0.0.1", "dev": "enp7s0"}, "10.0.0.1", "172.31.1.1"], DEFAULTS),
        (["0.0.0.0/1", "128.0.0.0/1"], DEFAULTS),
        ([*TAILSCALE, {"dst": "10.96.0.0/16", "type": "throw", "table": "52"}], DEFAULTS),
        (["10.106.0.0/20"], ("10.244.0.0/16", "10.242.0.0/16")),
        (["0.0.0.0/1", "128.0.0.0/1", "10.106.0.0/20"], ("10.244.0.0/16", "10.242.0.0/16")),
        ([{"dst": "10.100.0.0/24", "dev": "tailscale0", "table": "52"}], ("10.244.0.0/16", "10.242.0.0/16")),
        (["10.244.0.0/24"], ("10.242.0.0/16", "10.96.0.0/12")),
        (["10.244.0.0/24", "10.106.0.0/20"], ("10.242.0.0/16", "10.240.0.0/16")),
        (["10.0.0.0/8"], ("172.16.0.0/17", "172.16.128.0/17")),
        (["10.0.0.0/8", "172.16.0.0/16"], ("100.126.0.0/16", "100.124.0.0/16")),
        (["10.0.0.0/8", "172.16.0.0/16", *TAILSCALE], ("172.30.0.0/16", "172.28.0.0/16")),
    ],
)
def test_generated_spec_avoids_the_routes_of_every_server(install, routes, expected):
    plan, network = install(build_routed_server(), build_routed_server(routes, 2))
    assert (str(network.pods), str(network.services)) == expected
    assert not [warning for warning in plan.overview["warnings"] if "spec.network" in warning]
    assert all(cidr in plan.format_changes() for cidr in expected)


@pytest.mark.parametrize(
    "lines",
    [
        "resolvers=127.0.0.53 fe80::1%2 10.96.0.10",
        "docker_networks=10.100.0.0/14",
        'addresses4=[{"ifname": "eth1", "addr_info": [{"local": "10.100.0.5"}]}]',
    ],
)
def test_networks_without_a_route_are_avoided(lines):
    assert choose(build_routed_server(lines=lines)) == ("10.244.0.0/16", "10.242.0.0/16")


def test_workstation_stays_reachable():
    server = build_routed_server()
    server.host.client_address = "10.244.7.7"
    assert choose(server) == ("10.242.0.0/16", "10.96.0.0/12")


def test_addresses_are_avoided_if_ip_prints_no_json():
    server = build_routed_server(lines="routes4=default via 10.100.0.1", interfaces="10.100.0.5=eth0")
    assert choose(server) == ("10.244.0.0/16", "10.242.0.0/16")


def test_routes_to_all_private_networks_cause_only_warnings(install):
    plan, network = install(build_routed_server([*PRIVATE, "10.106.0.0/20"]))
    assert (str(network.pods), str(network.services)) == ("10.244.0.0/16", "10.242.0.0/16")
    assert len([warning for warning in plan.overview["warnings"] if "10.0.0.0/8" in warning]) == 2


def test_installation_is_refused_if_no_cidr_works(install):
    routes = [str(block[1]) for network in PRIVATE for block in ip_network(network).subnets(new_prefix=18)]
    with pytest.raises(Refused) as raised:
        install(build_routed_server(routes))
    assert {problem.where for problem in raised.value.problems} == {"web-1 (address-ranges)"}
    assert len(raised.value.problems) <= 6


def test_own_spec_is_refused_with_a_cidr_that_suits_all_servers(install):
    servers = build_routed_server(["10.106.0.0/20"]), build_routed_server(["10.242.0.0/24"], 2)
    with pytest.raises(Refused) as raised:
        install(*servers, network="{}")
    [problem] = raised.value.problems
    assert problem.where == "web-1 (address-ranges)"
    assert install(*servers, network="{}", skipped=["address-ranges"])
    assert install(*servers, network=f"{{services: {re.findall(r'[0-9.]+/[0-9]+', problem.what)[-1]}}}")


@pytest.mark.parametrize(("subnet", "bridge"), [("192.0.2.0/24", "172.17.0.0/16"), ("172.17.5.0/24", "172.18.0.0/16")])
def test_own_spec_must_avoid_a_future_docker_bridge(install, subnet, bridge):
    server = build_routed_server([subnet], programs="apt-get flock", addresses=ip_network(subnet)[9])
    with pytest.raises(Refused) as raised:
        install(server, network=f"{{pods: {bridge}}}")
    assert "docker0" in raised.value.problems[0].what


def test_ipv6_cidrs_are_checked(install):
    server = build_routed_server(lines='routes6=[{"dst": "fd00:10:244::/64", "dev": "eth1"}]')
    network = '{pods: [10.244.0.0/16, "%s"], services: [10.96.0.0/12, "fd00:10:96::/112"]}'
    with pytest.raises(Refused) as raised:
        install(server, network=network % "fd00:10:244::/56")
    assert install(server, network=network % re.findall(r"fd[0-9a-f:]+/56", raised.value.problems[0].what)[-1])


def test_routes_of_the_own_cluster_are_no_conflict():
    member = build_routed_server([{"dst": "10.244.1.0/24", "dev": "flannel.1"}], has_components=1)
    used = read_used_networks([member, build_routed_server(number=2)], "192.0.2.1")
    assert used.choose_cidrs() == DEFAULTS
    assert used.list_failures(parse_config(SPEC % "{}")) == []


def test_server_reports_routes_resolvers_and_docker_networks(tmp_path):
    route = '[{"dst":"10.244.0.0/24","dev":"eth1"}]'
    host = DirectoryHost(tmp_path, {"ip": f"""[ "$*" != '-j -4 route show table all' ] || echo '{route}'"""})
    host.client_address = host.local_address = ""
    write_programs(host.locate("/bin"), "xargs echo")
    host.put("/run/systemd/resolve/resolv.conf", "# comment\nnameserver 10.100.0.2\n")
    host.put("/etc/docker/daemon.json", '{"default-address-pools": [{"base": "10.242.0.0/15", "size": 24}]}')
    assert choose(build_server(host=host)) == ("10.240.0.0/16", "10.241.0.0/16")
