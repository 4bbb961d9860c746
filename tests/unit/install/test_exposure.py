"""Before the prompt, `install` shows the addresses and the open ports, and warns about plain pod traffic."""

import json
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.install.connections import Topology
from fairlead_cli.install.exposure import add_network_preview
from fairlead_cli.install.network import Network
from fairlead_cli.install.plans import Plan
from fairlead_cli.main import main
from fairlead_testing.install_servers import build_server
from fairlead_testing.planner.spec_text import parse_config

SETTING = "network.encryption: wireguard"
SPEC = "{apiVersion: fairlead/v1, kind: Cluster, metadata: {name: main}, spec: {kubernetes: v1.37.2, network: {%s}}}"


@pytest.fixture
def preview(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("FAIRLEAD_CONFIG", "KUBECONFIG"):
        monkeypatch.setenv(name, str(tmp_path / name))

    def run(*options, count=2, prefix="203.0.113", code=0, **facts):
        servers = [build_server(number, address=f"{prefix}.{number}", **facts) for number in range(1, count + 1)]
        monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext(servers))
        actual = main(["install", "web-1", *options, "--dry-run", "-o", "json"])
        output, errors = capsys.readouterr()
        assert actual == code, errors
        return errors if code else json.loads(output)

    return run


def test_addresses_and_open_ports_are_listed_by_role(preview):
    network = preview("--web-port", "7074")["network"]
    assert [node["address"] for node in network["nodes"]] == ["203.0.113.1", "203.0.113.2"]
    assert {row["ports"]: row["servers"] for row in network["open_ports"]} == {
        "TCP 80, 443": "all",
        "TCP 6443": "web-1",
        "TCP 7070-7072": "web-1",
        "TCP 7074": "web-1",
    }


def test_port_that_docker_may_publish_in_the_closed_range_is_named(preview):
    warnings = preview(count=1, prefix="10.0.0", ports="22 8080 32400 32768")["warnings"]
    assert [("32400" in text, "8080" in text or "32768" in text) for text in warnings] == [(True, False)]


def test_preview_precedes_the_prompt(preview, capsys):
    preview()
    assert main(["install", "web-1"]) == 1
    errors = capsys.readouterr().err
    assert errors.index("203.0.113.2") < errors.index("6443") < errors.index(SETTING) < errors.index("Error")


@pytest.mark.parametrize(
    ("network", "options", "is_warned"),
    [
        (None, {"has_wireguard": 1}, False),
        (None, {}, True),
        (None, {"has_wireguard": 1, "udp_ports": "51820"}, True),
        (None, {"prefix": "10.0.0"}, False),
        (None, {"count": 1}, True),
        (None, {"count": 1, "has_wireguard": 1}, False),
        ("", {"has_wireguard": 1}, True),
        ("plugin: none", {}, True),
        ("encryption: wireguard", {"has_wireguard": 1}, False),
    ],
)
def test_plain_pod_traffic_between_public_addresses_gets_a_warning(preview, network, options, is_warned):
    if network is not None:
        Path("cluster.yaml").write_text(SPEC % network)
    assert [SETTING in warning for warning in preview(**options)["warnings"]] == ([True] if is_warned else [])


def test_email_address_from_an_example_is_refused_before_the_prompt(preview):
    assert "--acme" in preview("--acme", "ops@example.com", code=1)
    assert preview("--acme", "ops@example.co.uk")["changes"]


def test_added_server_gets_the_warning_of_its_cluster():
    member = nodes_pb2.Node(name="nodes/web-1", address="203.0.113.1", role="control-plane")
    network = Network(member.address, [replace(build_server(2, has_wireguard=1), node_address="203.0.113.2")])
    add_network_preview(plan := Plan(), network, Topology(member.address, parse_config(SPEC % ""), members=[member]))
    assert SETTING in plan.format_changes()
    assert "6443" not in plan.format_changes()


def test_cluster_from_before_the_node_firewall_shows_all_its_ports():
    network = Network("10.0.0.1", [replace(build_server(2), node_address="10.0.0.2")])
    for has_node_firewall in (False, True):
        add_network_preview(
            plan := Plan(), network, Topology("10.0.0.1", parse_config(SPEC % ""), has_node_firewall=has_node_firewall)
        )
        assert ("10250" in plan.format_changes()) != has_node_firewall


@pytest.mark.parametrize(("facts", "check"), [({}, "kernel"), ({"has_wireguard": 1, "udp_ports": "51820"}, "ports")])
def test_spec_with_wireguard_requires_the_kernel_and_the_port(preview, facts, check):
    Path("cluster.yaml").write_text(SPEC % "encryption: wireguard")
    assert f"web-2 ({check})" in preview(code=1, **facts)


@pytest.mark.parametrize(
    ("options", "facts"),
    [
        (["ops"], {}),
        (["a..b@c.example"], {}),
        (["a@b.example\nx: y"], {}),
        (["a@b.example", "--upgrade"], {}),
        (["a@b.example"], {"ports": "443"}),
    ],
)
def test_acme_requires_an_email_address_and_the_ingress_ports(preview, options, facts):
    assert "--acme" in preview("--acme", *options, code=1, **facts)
