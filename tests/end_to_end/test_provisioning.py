"""Bare servers join by running the output of `fairlead provision script` at first boot."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.workloads import eventually


@pytest.fixture
def servers() -> Iterator[LabCluster]:
    with run_bare_servers(Lab("dozen", 2)) as bare_servers:
        yield bare_servers


def test_one_script_enrolls_every_server_exactly_once(servers: LabCluster) -> None:
    script = servers.fairlead("provision", "script", "--cluster", "dozen", "--label", "zone=a", "--count", "2")
    assert script.ok, script.errors
    for node in servers.nodes:
        servers.shell(node, script.output)
    wait_for_agents(servers)
    [token] = [entry for entry in servers.json("token", "ls") if entry["count"] == 2]
    assert (token["joined"], token["cluster"]) == (2, "dozen")
    before = get_nodes(servers)
    assert {entry["labels"]["zone"] for entry in before.values()} == {"a"}
    for node in servers.nodes:
        assert servers.shell(node, "ls -A /etc/fairlead; ls /var/lib/fairlead/join 2>/dev/null || true") == ""

    servers.boot()  # The script runs again at every boot.
    for node in servers.nodes:
        servers.shell(node, script.output)
    wait_for_agents(servers)
    assert {name: entry["id"] for name, entry in get_nodes(servers).items()} == {
        name: entry["id"] for name, entry in before.items()
    }


def wait_for_agents(servers: LabCluster) -> None:
    eventually(lambda: all(map(servers.is_agent_connected, servers.nodes)), "both agents are connected")


def get_nodes(servers: LabCluster) -> dict[str, dict[str, Any]]:
    """Return the entries of `fairlead node ls` by name."""
    return {entry["name"]: entry for entry in servers.json("node", "ls")}
