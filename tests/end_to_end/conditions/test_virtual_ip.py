"""Networks on which the control plane's virtual IP cannot work: another host uses it, or a firewall blocks VRRP."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_bare_servers

BLOCK_VRRP_SCRIPT = "for each in tcp udp icmp; do iptables -A INPUT -p $each -j ACCEPT; done; iptables -A INPUT -j DROP"


@pytest.fixture(scope="module")
def three() -> Iterator[LabCluster]:
    with run_bare_servers(Lab("shared", 3)) as servers:
        servers.join()
        yield servers


def test_vip_used_by_another_host_is_rejected(three: LabCluster) -> None:
    used_address = network.require_addresses(three.lab).registry
    refused = three.try_apply(controlPlane={"count": 3, "address": str(used_address)})
    message = " ".join(refused.errors.split())
    _, check, finding = message.partition("[taken-addresses] spec.controlPlane.address ")
    assert check, message
    assert f" {used_address} (" in finding
    assert three.json("cluster", "ls") == [], "a cluster was created"


def test_firewall_blocking_vrrp_is_reported_and_the_remedy_works(three: LabCluster) -> None:
    """The cluster is created first without a virtual IP, which needs no VRRP."""
    address = network.require_addresses(three.lab).subnet[200]
    for node in three.nodes:
        three.shell(node, BLOCK_VRRP_SCRIPT)
    three.apply(controlPlane={"count": 3})
    with_address = {"count": 3, "address": str(address)}
    refused = three.try_apply(controlPlane=with_address)
    assert not refused.ok
    [(names, remedy)] = re.findall(r"^  (.+): \[firewall\] .*?`(iptables [^`]+)`", refused.errors, re.MULTILINE)
    assert sorted(names.split(", ")) == three.nodes
    for node in three.nodes:
        three.shell(node, remedy)
    three.apply(controlPlane=with_address)
    three.wait_until_ready()
    assert sum(f"{address}/" in three.shell(node, "ip -4 -oneline address show") for node in three.nodes) == 1
