"""The current Docker release, which stores images in the containerd image store."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.names import DockerVersion, Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.host_conditions import HostCondition, verify_condition
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.node_pods import find_broken_connections

LIST_COMPONENTS = "docker ps --no-trunc --filter label=fairlead.component --format '{{.Names}} {{.ID}}'"


@pytest.fixture(scope="module")
def newest() -> Iterator[LabCluster]:
    """Two servers that run the newest Docker release."""
    with run_bare_servers(Lab("newest", 2, docker=DockerVersion.NEWEST)) as bare_servers:
        yield bare_servers


def get_component_ids(servers: LabCluster) -> dict[str, dict[str, str]]:
    """Return the ID of each running component container, by node and name. A node has none while Docker is down."""
    lines_by_node = {
        node: servers.shell(node, f"{LIST_COMPONENTS} 2>/dev/null || true").splitlines() for node in servers.nodes
    }
    return {node: dict(line.split() for line in lines) for node, lines in lines_by_node.items()}


def test_pods_communicate_on_the_newest_docker(newest: LabCluster) -> None:
    verify_condition(newest, HostCondition("Docker 29", "docker info | grep -q io.containerd.snapshotter"))


def test_a_lost_component_comes_back_and_a_restart_of_docker_changes_nothing(newest: LabCluster) -> None:
    wait_for = partial(wait_until, timeout=60, advice=lambda: str(get_component_ids(newest)))
    newest.join()
    newest.apply()
    worker = newest.nodes[1]
    names = get_component_ids(newest)[worker].keys()
    newest.shell(worker, "docker rm -f fairlead-kube-proxy")
    wait_for(lambda: get_component_ids(newest)[worker].keys() == names, description="kube-proxy is recreated")
    before = get_component_ids(newest)
    for node in newest.nodes:
        newest.shell(node, "pkill -x dockerd")
    wait_for(lambda: get_component_ids(newest) == before, description="Docker has the same containers")
    assert find_broken_connections(newest) == []
    newest.delete_cluster()
