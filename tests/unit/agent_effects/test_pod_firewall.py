"""The agent writes, repairs and removes the nftables rules of the pod firewall."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from fairlead_agent.firewall.pod_firewall import PodFirewallReconciler
from fairlead_agent.firewall.pod_firewall_rules import TABLE
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.pod_attachments import parse_cni_result
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.conditions import POD_FIREWALL
from fairlead_wire.protocol.pod_firewall import POD_FIREWALL_PATH, PodFirewall, encode_pod_firewall, find_pod_firewall
from fairlead_wire.protocol.pod_runtimes import CNI_RESULTS

RULES = PodFirewall(IPv4Network("10.244.0.0/16"), (IPv4Address("192.0.2.11"),), (2379, 2380), 10250, ("metrics",))


@dataclass
class Node:
    """The inputs and reports of a reconciler."""

    files: tuple[FileSpec, ...] = (encode_pod_firewall(RULES),)
    reports: asyncio.Queue[tuple[str, str]] = field(default_factory=asyncio.Queue)

    def build_reconciler(self, root: Path, prefix: tuple[str, ...]) -> PodFirewallReconciler:
        return PodFirewallReconciler(
            HostPaths(str(root)),
            lambda: PersistentState(Assignment("lab", "lab-1", files=self.files)),
            lambda: ("192.0.2.1:7070", "192.0.2.1:7071"),
            lambda name, message: self.reports.put_nowait((name, message)),
            prefix,
        )


def build_cni_result(namespace: str, interface: str) -> bytes:
    result = {"interfaces": [{"name": interface}, {"name": "eth0"}]}
    return json.dumps({"cniArgs": [["K8S_POD_NAMESPACE", namespace]], "result": result}).encode()


async def list_rules(network: tuple[str, ...]) -> str:
    return await run_checked((*network, "nft", "list", "ruleset"))


@pytest.mark.parametrize("content", [b"", b"[]", b'{"cniArgs": null}', build_cni_result("a", 'veth1" accept')])
def test_malformed_cni_result_names_no_pod(content: bytes) -> None:
    assert parse_cni_result(content) is None


@pytest.mark.parametrize("content", ["", "{}", encode_pod_firewall(RULES).content.decode().replace("2379", '"1 }"')])
def test_malformed_file_never_becomes_a_rule(content: str) -> None:
    with pytest.raises(ValueError):
        find_pod_firewall(Assignment("lab", "lab-1", files=(FileSpec.from_content(POD_FIREWALL_PATH, content),)))


async def test_failure_to_write_the_rules_is_reported(tmp_path: Path) -> None:
    node = Node()
    task = asyncio.create_task(node.build_reconciler(tmp_path, ("false",)).run())
    name, message = await asyncio.wait_for(node.reports.get(), 20)
    task.cancel()
    assert (name, bool(message)) == (POD_FIREWALL, True)


async def test_host_without_nftables_is_fine_without_a_pod_firewall(tmp_path: Path) -> None:
    node = Node(files=())
    await node.build_reconciler(tmp_path, ("false",)).reconcile()
    assert node.reports.empty()


async def test_only_current_pods_of_exempt_namespaces_are_exempt(tmp_path: Path, network: tuple[str, ...]) -> None:
    results = tmp_path / CNI_RESULTS["containerd"].lstrip("/")
    results.mkdir(parents=True)
    (results / "fairlead-a-eth0").write_bytes(build_cni_result("metrics", "veth0a"))
    (results / "fairlead-b-eth0").write_bytes(build_cni_result("default", "veth0b"))
    reconciler = Node().build_reconciler(tmp_path, network)
    await reconciler.reconcile()
    rules = await list_rules(network)
    assert ("veth0a" in rules, "veth0b" in rules) == (True, False)
    (results / "fairlead-a-eth0").unlink()
    await reconciler.reconcile()
    assert "veth0a" not in await list_rules(network)


async def test_deleted_rules_are_restored(tmp_path: Path, network: tuple[str, ...]) -> None:
    reconciler = Node().build_reconciler(tmp_path, network)
    await reconciler.reconcile()
    rules = await list_rules(network)
    assert all(text in rules for text in ("192.0.2.11", "2380", "192.0.2.1 ", "7071"))
    await run_checked((*network, "nft", "flush", "table", *TABLE.split()))
    await reconciler.reconcile()
    assert await list_rules(network) == rules


async def test_restarted_agent_removes_rules_that_are_no_longer_assigned(
    tmp_path: Path, network: tuple[str, ...]
) -> None:
    await Node().build_reconciler(tmp_path, network).reconcile()
    await Node(files=()).build_reconciler(tmp_path, network).reconcile()
    assert await list_rules(network) == ""
