"""The control plane scales from one node to three, five and three, and replaces its etcd leader, under load."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.busy_cluster import PROXY, BusyClient
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.etcd_members import find_leader, list_voters
from fairlead_testing.lab.labs import run_bare_servers

CHANGE_SECONDS = 60.0


@pytest.fixture(scope="module")
def grown() -> Iterator[LabCluster]:
    """Six servers, of which one is a control plane node."""
    with run_bare_servers(Lab("members", 6)) as servers:
        servers.join()
        servers.apply(controlPlane={"count": 1})
        servers.kubectl("create", "namespace", "busy")
        yield servers


def scale_under_load(servers: LabCluster, count: int) -> None:
    """Scale the control plane while a client writes, and assert that no request needs more than one retry."""
    servers.wait_until_ready()
    with BusyClient(servers, servers.nodes[-1], PROXY, CHANGE_SECONDS) as client:
        servers.apply(controlPlane={"count": count})
        results = client.wait_for_results()["api-proxy"]
    print(json.dumps(results))
    for kind in ("write", "write kept"):
        assert results[kind]["done"] > CHANGE_SECONDS
        assert results[kind]["tries"] <= 2, results[kind]


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 5), (5, 3)])
def test_control_plane_scales_while_a_client_keeps_working(grown: LabCluster, before: int, after: int) -> None:
    assert list_voters(grown.nodes[0]) == grown.nodes[:before]
    scale_under_load(grown, after)
    assert list_voters(grown.nodes[0]) == grown.nodes[:after]


def test_failed_etcd_leader_is_replaced(grown: LabCluster) -> None:
    failed_node = find_leader(*list_control_planes(grown))
    grown.destroy_server(failed_node)
    replace_under_load(grown, failed_node)
    remaining = list_control_planes(grown)
    assert failed_node not in remaining
    assert len(remaining) == 3
    assert list_voters(remaining[0]) == remaining


def list_control_planes(servers: LabCluster) -> list[str]:
    """Return the names of the control plane nodes that Kubernetes lists."""
    role = "--selector=node-role.kubernetes.io/control-plane"
    names = servers.kubectl("get", "nodes", role, "--output=name").split()
    return sorted(name.removeprefix("node/") for name in names)


def replace_under_load(servers: LabCluster, failed_node: str) -> None:
    """Replace a failed node while a client writes.

    The cluster is degraded, so this does not wait for it to be ready.
    """
    client_node = next(node for node in reversed(servers.nodes) if node != failed_node)
    with BusyClient(servers, client_node, PROXY, CHANGE_SECONDS) as client:
        servers.run("node", "replace", failed_node, "--yes", failed_node)
        # The kubeconfig can point to the failed node.
        servers.refresh_kubeconfig()
        results = client.wait_for_results()["api-proxy"]
    print(f"\n{failed_node} replaced: {json.dumps(results)}")
    assert results["write"]["tries"] <= 2, results["write"]
