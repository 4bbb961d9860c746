"""Pod traffic passes a firewall that drops forwarded packets, and the server's own rules still take precedence."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.host.forwarding import (
    CHAIN,
    ForwardingReconciler,
    build_accept_script,
    parse_pod_cidrs,
    plan_routing_rule_changes,
)
from fairlead_agent.host.paths import HostPaths
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.protocol.assignment import FileSpec, Removal, RemovalKind
from fairlead_wire.protocol.cni import POD_CIDRS_PATH

POD_CIDR = "10.244.0.0/16"
SUBNET_ENV = "FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET=10.244.1.1/24\nFLANNEL_MTU=1450\nFLANNEL_IPMASQ=true\n"
DOCKER_RULES = """\
*nat
:POSTROUTING ACCEPT [0:0]
COMMIT
*filter
:INPUT ACCEPT [0:0]
:FORWARD {policy} [0:0]
:OUTPUT ACCEPT [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -o docker0 -j DOCKER
{last}COMMIT
"""
ACCEPT_RULES = [f"-A {CHAIN} -s {POD_CIDR} -j ACCEPT", f"-A {CHAIN} -d {POD_CIDR} -j ACCEPT"]


def test_pod_network_is_read_from_flannel_subnet_file() -> None:
    assert parse_pod_cidrs(f"{SUBNET_ENV}\nFLANNEL_IPV6_NETWORK=fd00::/56\n") == [POD_CIDR, "fd00::/56"]
    assert parse_pod_cidrs("") == []


@pytest.mark.parametrize(
    ("policy", "last", "place"),
    [
        ("DROP", "", 3),
        ("DROP", '-A FORWARD -m comment --comment "not these" -s 10.244.9.0/24 -j DROP\n', 4),
        ("ACCEPT", "-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n", 3),
        ("DROP", '-A FORWARD -m comment --comment "all the rest" -j DROP\n', 3),
    ],
)
def test_pod_traffic_is_accepted_after_existing_rules(policy: str, last: str, place: int) -> None:
    lines = build_accept_script(DOCKER_RULES.format(policy=policy, last=last), POD_CIDR).splitlines()
    assert lines == ["*filter", f":{CHAIN} - [0:0]", *ACCEPT_RULES, f"-I FORWARD {place} -j {CHAIN}", "COMMIT"]


@pytest.mark.parametrize(
    "saved", ["", "*nat\n:OUTPUT ACCEPT [0:0]\nCOMMIT\n", DOCKER_RULES.format(policy="ACCEPT", last="")]
)
def test_firewall_that_drops_nothing_is_unchanged(saved: str) -> None:
    assert build_accept_script(saved, POD_CIDR) == ""


@pytest.mark.parametrize("backend", ["iptables-nft", "iptables-legacy"])
async def test_kernel_rules_are_maintained_and_removed_with_flannel(
    backend: str, network: tuple[str, ...], tmp_path: Path
) -> None:
    def run(*argv: str) -> str:
        return subprocess.run((*network, *argv), check=True, capture_output=True, text=True, timeout=20).stdout

    def list_forward_rules() -> list[str]:
        return run(backend, "-S", "FORWARD").splitlines()

    subnet = tmp_path / "run/flannel/subnet.env"
    subnet.parent.mkdir(parents=True)
    subnet.write_text(SUBNET_ENV)
    run(backend, "-P", "FORWARD", "DROP")
    run("ip", "rule", "add", "pref", "5270", "lookup", "52")
    run("ip", "rule", "add", "pref", "70", "to", POD_CIDR, "lookup", "main")  # from 0.4.0
    assignment = build_assignment(build_service("flannel"))
    reconciler = ForwardingReconciler(HostPaths(str(tmp_path)), network, lambda: assignment)
    for _ in range(2):
        await reconciler.reconcile()
        assert list_forward_rules() == ["-P FORWARD DROP", f"-A FORWARD -j {CHAIN}"]
        assert run("ip", "rule").count(f"to {POD_CIDR} lookup main") == 1
        assert "suppress_prefixlength" in run("ip", "rule")
    run(backend, "-A", "FORWARD", "-s", "10.244.9.0/24", "-j", "DROP")
    await reconciler.reconcile()
    assert list_forward_rules()[-2:] == ["-A FORWARD -s 10.244.9.0/24 -j DROP", f"-A FORWARD -j {CHAIN}"]
    subnet.unlink()
    assignment = replace(build_assignment(), removals=(Removal(RemovalKind.TASK, "flannel"),))
    await reconciler.reconcile()
    assert CHAIN in run(backend, "-S"), "the removal of flannel is deleting the same chain"
    assignment = build_assignment()
    await reconciler.reconcile()
    assert list_forward_rules() == ["-P FORWARD DROP", "-A FORWARD -s 10.244.9.0/24 -j DROP"]
    assert POD_CIDR not in run("ip", "rule")

    subnet.write_text(SUBNET_ENV)  # from the user's own flannel
    assignment = build_assignment(build_service("kubelet"), FileSpec.from_content(POD_CIDRS_PATH, POD_CIDR))
    await reconciler.reconcile()
    assert (CHAIN in run(backend, "-S"), POD_CIDR in run("ip", "rule")) == (True, False)
    assignment = build_assignment()
    await reconciler.reconcile()
    assert CHAIN not in run(backend, "-S")


def test_pod_routes_use_main_table_when_another_table_has_priority() -> None:
    default_rules = [{"priority": 0, "table": "local"}, {"priority": 32766, "table": "main"}]
    vpn = {"priority": 5270, "src": "all", "table": "52"}
    old_rule = {"priority": 70, "src": "all", "dst": "10.244.0.0", "dstlen": 16, "table": "main"}
    pod_rule = {**old_rule, "suppress_prefixlen": 6}
    arguments = ("pref", "70", "to", POD_CIDR, "lookup", "main", "suppress_prefixlength", "6")
    replacement = (("add", *arguments), ("delete", *arguments[:-2]))
    assert plan_routing_rule_changes([*default_rules, old_rule, vpn], POD_CIDR) == replacement
    assert plan_routing_rule_changes(default_rules, POD_CIDR) == ()
    assert plan_routing_rule_changes([*default_rules, vpn], POD_CIDR) == (("add", *arguments),)
    assert plan_routing_rule_changes([*default_rules, pod_rule, vpn], POD_CIDR) == ()
    assert plan_routing_rule_changes([*default_rules, pod_rule, vpn], "") == (("delete", *arguments),)
    assert plan_routing_rule_changes([*default_rules, pod_rule], POD_CIDR) == (("delete", *arguments),)
