"""The nft of kube-proxy and of the agent shares a network namespace with older and newer versions of nft.

This machine's nft acts as the host's older version. Versions before 1.1.2, as in Debian 12 and Ubuntu 24.04, crash on
the sets that an unmodified nft 1.1.3 writes.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_agent.firewall.node_firewall import NodeFirewallReconciler
from fairlead_agent.firewall.pod_firewall import PodFirewallReconciler
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.view import PersistentState
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.docker_build import stage_context
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.facts import Capability

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(900)]

TIMEOUT_SECONDS = 600
UNMODIFIED_NFT = "/usr/sbin/nft"
# Each kind of named and anonymous set that kube-proxy creates.
KUBE_PROXY_RULES = """
add table ip kube-proxy
add chain ip kube-proxy service
add chain ip kube-proxy endpoint
add set ip kube-proxy cluster-ips { type ipv4_addr ; comment "Active ClusterIPs" ; }
add set ip kube-proxy affinity { type ipv4_addr ; flags dynamic,timeout ; timeout 10800s ; }
add set ip kube-proxy hairpin { type ipv4_addr . ipv4_addr . inet_proto . inet_service ; }
add map ip kube-proxy service-ips { type ipv4_addr . inet_proto . inet_service : verdict ; }
add map ip kube-proxy node-ports { type inet_proto . inet_service : verdict ; }
add element ip kube-proxy cluster-ips { 10.96.0.1 }
add element ip kube-proxy service-ips { 10.96.0.1 . tcp . 443 : goto service }
add rule ip kube-proxy endpoint update @affinity { ip saddr }
add rule ip kube-proxy service ip daddr { 10.96.0.0/16, 10.98.0.0/16 } drop
add rule ip kube-proxy service numgen random mod 2 vmap { 0 : goto endpoint , 1 : drop }
add rule ip kube-proxy service meta l4proto tcp dnat ip addr . port to numgen random mod 2 map \
{ 0 : 10.244.0.2 . 80 , 1 : 10.244.0.3 . 80 }
"""
HOST_RULES = """
add table inet firewall
add set inet firewall blocked { type ipv4_addr ; }
add element inet firewall blocked { 192.0.2.1 }
"""


def run(*command: str, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The kube-proxy image with an empty file in place of kube-proxy, which takes minutes to compile."""
    directory = tmp_path_factory.mktemp("kube-proxy")
    builder = ImageBuilder(source="source")
    builder.load(["network-base"])
    (directory / "empty").touch()
    stage_context(
        builder.recipes.get_recipe_dir("kube-proxy"), {"kube-proxy": directory / "empty"}, {}, directory / "in"
    )
    image_id = run("docker", "build", "--quiet", str(directory / "in"))
    yield image_id
    run("docker", "image", "rm", "--no-prune", image_id)


@pytest.fixture
def container(image: str) -> Iterator[str]:
    """A container with its own empty network namespace."""
    options = ("--detach", "--network=none", "--cap-add=NET_ADMIN", "--entrypoint=sleep")
    container_id = run("docker", "run", *options, image, str(TIMEOUT_SECONDS))
    yield container_id
    run("docker", "rm", "--force", container_id)


def load_rules(container: str, rules: str, program: str = "nft") -> None:
    run("docker", "exec", "--interactive", container, program, "-f", "-", stdin=rules)


def list_kube_proxy_table(container: str) -> str:
    return run("docker", "exec", container, "nft", "list", "table", "ip", "kube-proxy")


def test_host_nft_works_after_kube_proxy_has_written_sets(container: str) -> None:
    load_rules(container, KUBE_PROXY_RULES)
    pid = run("docker", "inspect", "--format={{.State.Pid}}", container)
    host_nft = ("nsenter", f"--net=/proc/{pid}/ns/net", "nft")
    run(*host_nft, "-f", "-", stdin=HOST_RULES)
    ruleset = run(*host_nft, "list", "ruleset")
    assert "10.96.0.1 . tcp . 443 : goto service" in ruleset
    assert "192.0.2.1" in ruleset


async def test_host_nft_works_after_the_agent_has_written_its_firewalls(container: str, tmp_path: Path) -> None:
    """The agent's image has the unmodified nft."""
    network = {
        "pods": ["10.244.0.0/16", "fd00:10:244::/56"],
        "services": ["10.96.0.0/12", "fd00:10:96::/112"],
        "trustedNetworks": ["192.0.2.0/24", "2001:db8:1::/64"],
        "firewall": {"apiServer": ["198.51.100.0/25", "198.51.100.200/32"], "nodePorts": ["2001:db8:2::/64"]},
    }
    nodes = [build_node(n, ipv6_address=f"2001:db8::{n}", capabilities=tuple(Capability)) for n in (1, 3, 5)]
    world = World(tuple(nodes), build_cluster(network=network, controlPlane={"count": 3}, security={"profile": "cis"}))
    world.run()
    state, prefix = PersistentState(world.assignments["id-lab-1"]), ("docker", "exec", "--interactive", container)
    prefix += ("env", f"PATH={Path(UNMODIFIED_NFT).parent}")
    await NodeFirewallReconciler(lambda: state, print, prefix).reconcile()
    await PodFirewallReconciler(HostPaths(str(tmp_path)), lambda: state, tuple, print, prefix).reconcile()
    pid = run("docker", "inspect", "--format={{.State.Pid}}", container)
    host_nft = ("nsenter", f"--net=/proc/{pid}/ns/net", "nft")
    run(*host_nft, "-f", "-", stdin=HOST_RULES)
    ruleset = run(*host_nft, "list", "ruleset")
    assert all(text in ruleset for text in ("fairlead-node-firewall", "fairlead-pod-firewall", "172.30.0.15"))


def test_kube_proxy_nft_works_after_a_recent_host_nft_has_written_sets(container: str) -> None:
    load_rules(container, HOST_RULES, UNMODIFIED_NFT)
    load_rules(container, KUBE_PROXY_RULES)
    load_rules(container, "add element ip kube-proxy node-ports { tcp . 30080 : goto service }")
    output = run("docker", "exec", container, "nft", "--json", "list", "map", "ip", "kube-proxy", "node-ports")
    assert json.loads(output)["nftables"][1]["map"]["elem"] == [
        [{"concat": ["tcp", 30080]}, {"goto": {"target": "service"}}]
    ]


def test_rules_are_the_same_as_with_an_unmodified_nft(container: str) -> None:
    rules = KUBE_PROXY_RULES + "add map ip kube-proxy by-number { typeof numgen random mod 2 : ip daddr . tcp dport ; }"
    load_rules(container, rules, UNMODIFIED_NFT)
    expected = list_kube_proxy_table(container)
    load_rules(container, f"flush ruleset\n{rules}")
    assert list_kube_proxy_table(container) == expected
