"""Checks that pods communicate on hosts with a given configuration, or that a preflight check reports it first."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.node_pods import find_broken_connections


@dataclass(frozen=True)
class HostCondition:
    """A host configuration to test, which `script` sets up as root on the servers numbered in `on`.

    `check` is the preflight check that reports it, or "" if it works as is. `refused` means that the finding is an
    error, so `apply` fails. `remedy` is the script that fixes it. If that is empty, the command quoted in the finding
    is used.
    """

    name: str
    script: str
    check: str = ""
    remedy: str = ""
    refused: bool = True
    on: tuple[int, ...] = (1, 2)


def verify_condition(servers: LabCluster, condition: HostCondition) -> None:
    """Set up a host condition, join the servers, apply the remedy if needed and check that pods communicate."""
    nodes = [servers.nodes[number - 1] for number in condition.on]
    servers.boot()
    for node in nodes:
        servers.shell(node, condition.script)
    servers.join()
    if condition.check:
        assert condition.check in servers.findings(), f"no preflight check reports it: {servers.findings()}"
        if condition.refused:
            refused = servers.try_apply()
            assert not refused.ok, "apply ignored a preflight error"
            assert f"[{condition.check}]" in refused.errors + refused.output
            assert servers.json("cluster", "ls") == [], "a cluster was created"
        for node in nodes:
            servers.shell(node, condition.remedy or servers.findings(node)[condition.check].split("`")[1])
        assert condition.check not in servers.findings(), "the suggested fix did not work"
    servers.apply()
    assert find_broken_connections(servers) == []
    assert servers.get_cluster()["state"] == "ready"
    servers.delete_cluster()
