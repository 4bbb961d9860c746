"""`fairlead snapshot restore` with an undo, after replaced members, and on new servers.

The tests share one cluster and run in order, from the smallest disaster to the largest.
"""

from __future__ import annotations

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_testing.lab.backed_up_cluster import NAMESPACE, run_backed_up_cluster
from fairlead_testing.lab.workloads import KubectlUser

NAME = "restored"
ONE, TWO, THREE, FOUR = (f"{NAME}-{number}" for number in range(1, 5))
OBJECTS = 50


@pytest.fixture(scope="module")
def cluster():
    with run_backed_up_cluster(NAME, 4, OBJECTS) as cluster:
        assert KubectlUser(cluster.servers.lab, NAMESPACE).list_runtimes() == ["containerd"] * 3
        yield cluster


@pytest.fixture(scope="module")
def objects(cluster):
    return cluster.read_objects()


@pytest.fixture(scope="module")
def snapshot(cluster, objects):
    return cluster.create_snapshot()


def wait_for(cluster, description, check, timeout=180):
    def describe():
        return cluster.servers.fairlead("status").output

    return wait_until(check, description=description, timeout=timeout, advice=describe, period=2)


def test_verification_reads_the_objects(cluster, snapshot):
    cluster.run("snapshot", "verify", snapshot)
    [listed] = [item for item in cluster.list_snapshots() if item["name"] == f"snapshots/{snapshot}"]
    assert listed["verification"]["objects"] > OBJECTS
    assert cluster.servers.shell(ONE, "docker ps --all --format '{{.Names}}' | grep -i verif || true") == ""


def test_deleted_namespace_is_restored_and_the_restore_can_be_undone(cluster, objects, snapshot):
    kubectl = cluster.servers.kubectl
    kubectl("delete", "namespace", NAMESPACE, timeout=120)
    kubectl("create", "namespace", "newer")
    assert "newer" in cluster.run("snapshot", "restore", snapshot, "--dry-run")

    cluster.restore(snapshot)
    assert cluster.read_objects() == objects
    assert not kubectl.try_run("get", "namespace", "newer").ok

    cluster.run("snapshot", "undo", NAME, "--yes", NAME)
    assert cluster.read_objects() == []
    assert kubectl.try_run("get", "namespace", "newer").ok
    cluster.expect_ready([ONE, TWO, THREE])


def test_confirmation_deletes_the_previous_data(cluster):
    def list_previous_data():
        return cluster.servers.shell(ONE, "find /var/lib/etcd -maxdepth 1 -name 'data.*'")

    assert list_previous_data()
    cluster.run("snapshot", "confirm", NAME)
    wait_for(cluster, "the previous data is deleted", lambda: not list_previous_data())


def test_restore_after_two_members_were_replaced(cluster, objects, snapshot):
    """Since the snapshot, one node has left, one has joined, and a new server has reused a node name."""
    servers = cluster.servers
    for failed, new in ((ONE, FOUR), (TWO, ONE)):
        servers.recreate_destroyed_servers()
        servers.destroy_server(failed)
        servers.join(new)
        cluster.run("node", "replace", failed, "--yes", failed)

    cluster.restore(snapshot)

    assert cluster.read_objects() == objects
    cluster.expect_ready([ONE, THREE, FOUR])


def test_restore_on_new_servers_after_all_control_plane_nodes_were_lost(cluster, objects, snapshot):
    servers = cluster.servers
    for node in (ONE, THREE, FOUR):
        servers.destroy_server(node)
    servers.recreate_destroyed_servers()
    servers.join(TWO)

    cluster.restore(snapshot)

    assert cluster.read_objects() == objects
    for node in (ONE, THREE, FOUR):
        cluster.run("node", "forget", node, "--yes", node)
    servers.join(ONE, THREE)
    cluster.expect_ready([ONE, TWO, THREE])
