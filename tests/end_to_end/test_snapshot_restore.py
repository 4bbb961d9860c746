"""`fairlead snapshot restore` with an undo, after replaced members, and on new servers.

The tests share one cluster and run in order, from the smallest disaster to the largest.
"""

from __future__ import annotations

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.etcd_members import list_voters
from fairlead_testing.lab.labs import create_missing_servers
from fairlead_testing.lab.stored_objects import NAMESPACE, read_objects, run_cluster_with_objects
from fairlead_testing.lab.workloads import eventually

NAME = "restored"
ONE, TWO, THREE, FOUR = (f"{NAME}-{number}" for number in range(1, 5))
OBJECTS = 50


@pytest.fixture(scope="module")
def cluster():
    with run_cluster_with_objects(Lab(NAME, 4), OBJECTS) as cluster:
        assert cluster.kubectl.list_runtimes() == ["containerd"] * 3
        yield cluster


@pytest.fixture(scope="module")
def objects(cluster):
    return read_objects(cluster)


@pytest.fixture(scope="module")
def snapshot(cluster, objects):
    return cluster.create_snapshot()


def restore(cluster, snapshot):
    cluster.run("snapshot", "restore", snapshot, "--yes", NAME)
    cluster.refresh_kubeconfig()


def expect_ready(cluster, nodes):
    """Wait until the cluster is ready, and check that exactly these nodes are etcd members and Kubernetes Nodes."""
    member = nodes[1]  # The first server may have only just joined.
    eventually(lambda: list_voters(member) == nodes, f"etcd has the members {nodes}", 300)
    cluster.wait_until_ready()
    assert cluster.kubectl("get", "nodes", "-o=jsonpath={.items[*].metadata.name}").split() == nodes


def test_verification_reads_the_objects(cluster, snapshot):
    cluster.run("snapshot", "verify", snapshot)
    [listed] = [
        item for item in cluster.json("snapshot", "ls", NAME)["snapshots"] if item["name"] == f"snapshots/{snapshot}"
    ]
    assert listed["verification"]["objects"] > OBJECTS
    assert cluster.shell(ONE, "docker ps --all --format '{{.Names}}' | grep -i verif || true") == ""


def test_deleted_namespace_is_restored_and_the_restore_can_be_undone(cluster, objects, snapshot):
    kubectl = cluster.kubectl
    kubectl("delete", "namespace", NAMESPACE)
    kubectl("create", "namespace", "newer")
    assert "newer" in cluster.run("snapshot", "restore", snapshot, "--dry-run")

    restore(cluster, snapshot)
    assert read_objects(cluster) == objects
    assert not kubectl.try_run("get", "namespace", "newer").ok

    cluster.run("snapshot", "undo", NAME, "--yes", NAME)
    assert read_objects(cluster) == []
    assert kubectl.try_run("get", "namespace", "newer").ok
    expect_ready(cluster, [ONE, TWO, THREE])


def test_confirmation_deletes_the_previous_data(cluster):
    def list_previous_data():
        return cluster.shell(ONE, "find /var/lib/etcd -maxdepth 1 -name 'data.*'")

    assert list_previous_data()
    cluster.run("snapshot", "confirm", NAME)
    eventually(lambda: not list_previous_data(), "the previous data is deleted")


def test_restore_after_two_members_were_replaced(cluster, objects, snapshot):
    """Since the snapshot, one node has left, one has joined, and a new server has reused a node name."""
    for failed, new in ((ONE, FOUR), (TWO, ONE)):
        create_missing_servers(cluster.lab)
        cluster.destroy_server(failed)
        cluster.join(new)
        cluster.run("node", "replace", failed, "--yes", failed)

    restore(cluster, snapshot)

    assert read_objects(cluster) == objects
    expect_ready(cluster, [ONE, THREE, FOUR])


def test_restore_on_new_servers_after_all_control_plane_nodes_were_lost(cluster, objects, snapshot):
    for node in (ONE, THREE, FOUR):
        cluster.destroy_server(node)
    create_missing_servers(cluster.lab)
    cluster.join(TWO)

    restore(cluster, snapshot)

    assert read_objects(cluster) == objects
    for node in (ONE, THREE, FOUR):
        cluster.run("node", "forget", node, "--yes", node)
    cluster.join(ONE, THREE)
    expect_ready(cluster, [ONE, TWO, THREE])
