"""The control plane scales from one node to three, five and three, and replaces its etcd leader, under load."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers, run_bare_servers
from fairlead_testing.lab.busy_cluster import (
    PROXY,
    BusyClient,
    apply_control_plane,
    find_etcd_leader,
    list_voting_members,
    wait_until_ready,
)

CHANGE_SECONDS = 60.0


@pytest.fixture(scope="module")
def grown() -> Iterator[BareServers]:
    """Six servers, of which one is a control plane node."""
    with run_bare_servers("members", 6) as servers:
        servers.join()
        apply_control_plane(servers, "{count: 1}")
        servers.kubectl("create", "namespace", "busy")
        yield servers


def change_under_load(servers: BareServers, node: str, description: str, change: list[str] | str) -> None:
    """Apply a change while a client writes, and assert that no request needs more than one retry."""
    wait_until_ready(servers)
    with BusyClient(servers, node, PROXY, CHANGE_SECONDS) as client:
        if isinstance(change, str):
            apply_control_plane(servers, change)
        else:
            result = servers.fairlead(*change, timeout=APPLY_TIMEOUT_SECONDS)
            assert result.ok, result.output + result.errors
        results = client.wait_for_results()["api-proxy"]
    print(f"\n{description}: {json.dumps(results)}")
    for kind in ("write", "write kept"):
        assert results[kind]["done"] > CHANGE_SECONDS
        assert results[kind]["tries"] <= 2, results[kind]


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 5), (5, 3)])
def test_control_plane_scales_while_a_client_keeps_working(grown: BareServers, before: int, after: int) -> None:
    assert list_voting_members(grown, grown.nodes[0]) == grown.nodes[:before]
    change_under_load(grown, grown.nodes[-1], f"{before} to {after}", f"{{count: {after}}}")
    assert list_voting_members(grown, grown.nodes[0]) == grown.nodes[:after]


def test_failed_etcd_leader_is_replaced(grown: BareServers) -> None:
    failed_node = find_etcd_leader(grown, list_control_planes(grown))
    grown.destroy_server(failed_node)
    replace_under_load(grown, failed_node)
    remaining = list_control_planes(grown)
    assert failed_node not in remaining
    assert len(remaining) == 3
    assert list_voting_members(grown, remaining[0]) == remaining


def list_control_planes(servers: BareServers) -> list[str]:
    """Return the names of the control plane nodes that Kubernetes lists."""
    role = "--selector=node-role.kubernetes.io/control-plane"
    names = servers.kubectl("get", "nodes", role, "--output=name").split()
    return sorted(name.removeprefix("node/") for name in names)


def replace_under_load(servers: BareServers, failed_node: str) -> None:
    """Replace a failed node while a client writes.

    The cluster is degraded, so this does not wait for it to be ready.
    """
    client_node = next(node for node in reversed(servers.nodes) if node != failed_node)
    with BusyClient(servers, client_node, PROXY, CHANGE_SECONDS) as client:
        result = servers.fairlead("node", "replace", failed_node, "--yes", failed_node, timeout=APPLY_TIMEOUT_SECONDS)
        assert result.ok, result.output + result.errors
        # The kubeconfig can point to the failed node.
        servers.fairlead("kubeconfig", servers.lab.name, "--out", str(servers.lab.kubeconfig))
        results = client.wait_for_results()["api-proxy"]
    print(f"\n{failed_node} replaced: {json.dumps(results)}")
    assert results["write"]["tries"] <= 2, results["write"]
