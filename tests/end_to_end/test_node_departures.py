"""Nodes leave a real cluster: their local data is named, and the commands finish when a server fails."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers, run_bare_servers
from fairlead_testing.lab.busy_cluster import apply_control_plane, list_voting_members, wait_until_ready

CLAIM = "default/data-db-0"
DATABASE = """\
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NODE}
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      containers: [{name: nginx, image: nginx, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


@pytest.fixture(scope="module")
def servers() -> Iterator[BareServers]:
    """Three control plane nodes and one worker."""
    with run_bare_servers("departures", 4) as lab:
        lab.join()
        apply_control_plane(lab, "{count: 3, schedulable: true}")
        yield lab


def run_node_command(servers: BareServers, *args: str) -> CommandResult:
    result = servers.fairlead("node", *args, timeout=APPLY_TIMEOUT_SECONDS)
    print(f"\n$ fairlead node {' '.join(args)}\n{result.errors}{result.output}")
    assert result.ok
    return result


def start_replacement(servers: BareServers, node: str) -> CommandResult:
    """Start replacing a failed node. A controller refuses this in its first minute, so only that refusal is retried."""

    def try_replace() -> CommandResult | None:
        result = servers.fairlead("node", "replace", node, "--yes", node, "--no-wait", "-o", "json")
        return None if "may still reconnect" in result.errors else result

    result = wait_until(try_replace, description="the controller's first minute ends", timeout=90, advice=str)
    assert result.ok, result.errors
    return result


def start_database(servers: BareServers, node: str) -> str:
    """Start a pod with a local volume on the node, and return the volume's directory."""
    servers.kubectl("create", "-f", "-", stdin=DATABASE.replace("NODE", node))
    try:
        servers.kubectl("rollout", "status", "statefulset/db", "--timeout=180s", timeout=190)
    finally:
        # pytest shows this output if the pod does not start.
        print(servers.kubectl("get", "nodes,pods,pvc,events", "--all-namespaces", "-o", "wide"))
    servers.kubectl("exec", "db-0", "--", "touch", "/data/orders")
    volume = servers.kubectl("get", "pvc", "data-db-0", "-o=jsonpath={.spec.volumeName}")
    return servers.kubectl("get", "pv", volume, "-o=jsonpath={.spec.local.path}")


def test_a_control_plane_node_that_failed_a_moment_ago_is_replaced(servers: BareServers) -> None:
    failed, *others = servers.nodes
    snapshot = servers.json("snapshot", "create", servers.lab.name)
    owner = snapshot["node"].removeprefix("nodes/")
    name = snapshot["name"].removeprefix("snapshots/")

    def is_declined_without_warning() -> bool:
        errors = servers.fairlead("node", "replace", owner, "--yes", "no").errors
        return f"--yes {owner}" in errors and name not in errors

    wait_until(is_declined_without_warning, description="the snapshot has a copy off its node", timeout=90, advice=str)

    docker.run("kill", failed)
    first = json.loads(start_replacement(servers, failed).output)
    second = json.loads(run_node_command(servers, "replace", failed, "--yes", failed, "-o", "json").output)
    assert (second["operation"]["name"], second["operation"]["state"]) == (first["operation"]["name"], "succeeded")
    assert list_voting_members(servers, others[0]) == others
    servers.fairlead("kubeconfig", servers.lab.name, "--out", str(servers.lab.kubeconfig))
    wait_until_ready(servers)

    servers.destroy_server(failed)
    servers.recreate_destroyed_servers()
    servers.join(failed)
    apply_control_plane(servers, "{count: 3, schedulable: true}")


def test_drain_and_remove_name_a_local_volume_and_keep_its_data(servers: BareServers) -> None:
    node = servers.nodes[-1]
    directory = start_database(servers, node)
    drained = run_node_command(servers, "drain", node)
    assert all(expected in drained.errors for expected in ("default/db-0", CLAIM, directory))
    removed = run_node_command(servers, "remove", node, "--yes", node)
    assert all(expected in text for expected in (CLAIM, directory) for text in (removed.errors, removed.output))
    assert servers.shell(node, f"ls {directory}").strip() == "orders"

    servers.kubectl("delete", "pvc/data-db-0", "pod/db-0", "statefulset/db", timeout=120)
    servers.fairlead("kubeconfig", servers.lab.name, "--out", str(servers.lab.kubeconfig))
    wait_until_ready(servers)


def test_drain_and_remove_finish_when_the_node_fails(servers: BareServers) -> None:
    node = servers.nodes[2]
    directory = start_database(servers, node)
    docker.run("kill", node)
    run_node_command(servers, "remove", node, "--yes", node, "--no-wait")
    run_node_command(servers, "drain", node)
    if f"nodes/{node}" in [entry["name"] for entry in servers.json("node", "ls")]:
        assert directory in run_node_command(servers, "remove", node, "--yes", node).output
    assert node not in list_voting_members(servers, servers.nodes[1])
