"""The indexes that all nodes share give the same findings as comparing each node with all others."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network, collapse_addresses

import pytest

from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan.validation.preflight.checks import run_checks
from fairlead_controller.plan.validation.preflight.indexes import MAX_LISTED_DUPLICATES, ClusterPeer, PeerIndex
from fairlead_testing.planner.preflight import HEALTHY_FACTS, build_case, build_other_node


@pytest.mark.parametrize("hosts", [[1], [1, 1], [1, 200], [*range(8, 16), 17, 18, 19, 200]])
def test_other_servers_are_covered_exactly(hosts: list[int]) -> None:
    addresses, network = [f"10.0.0.{host}" for host in hosts], IPv4Network("10.0.0.0/25")
    peers = PeerIndex(ClusterPeer(address, NodeRole.WORKER) for address in (*addresses, "", "2001:db8::1"))
    for own in (*addresses, "10.0.0.99"):
        others = [IPv4Network(address) for address in addresses if address != own]
        assert list(map(IPv4Network, peers.list_other_networks(own))) == list(collapse_addresses(others))
        assert peers.are_others_within(network, own) == (
            bool(others) and all(item.subnet_of(network) for item in others)
        )


def test_clone_names_only_its_first_duplicates_that_are_not_revoked() -> None:
    revoked, *clones = (build_other_node(f"clone-{number}", machine_id=HEALTHY_FACTS.machine_id) for number in range(9))
    findings = run_checks(build_case(others=(replace(revoked, revoked=True), *clones)))
    assert [(item.check, item.is_error) for item in findings] == [("machine-id", True)] * MAX_LISTED_DUPLICATES
    assert "clone-1" in findings[0].reason


def test_servers_inside_the_pod_cidr_are_counted_without_the_node_itself() -> None:
    others = [build_other_node(f"web-{number}", address=f"192.0.2.{100 + number}") for number in range(2, 12)]
    findings = run_checks(build_case(others=others, network=Network(pods=IPv4Network("192.0.0.0/16"))))
    assert any("web-4 (192.0.2.104) and 7 more" in finding.reason for finding in findings)


def test_own_no_proxy_entry_does_not_hide_other_servers() -> None:
    case = {"https_proxy": "http://proxy:3128", "no_proxy": f"{HEALTHY_FACTS.address},192.0.2.20"}
    bypassed, proxied = (build_other_node(f"web-{host}", address=f"192.0.2.{host}") for host in (20, 21))
    assert run_checks(build_case(others=(bypassed,), **case)) == ()
    [finding] = run_checks(build_case(others=(bypassed, proxied), **case))
    assert finding.check == "proxy"
    assert proxied.address in finding.reason
