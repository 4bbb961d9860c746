"""`fairlead snapshot restore` and `fairlead cluster recover`, from a deleted namespace to the loss of every server.

The tests share one cluster and run in order, from the smallest disaster to the largest.
"""

from __future__ import annotations

import json
import shutil

import pytest

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.backed_up_cluster import NAMESPACE, run_backed_up_cluster
from fairlead_testing.lab.busy_cluster import apply_control_plane
from fairlead_testing.lab.workloads import KubectlUser
from fairlead_testing.s3_server import run_s3_server

pytestmark = [pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning")]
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


def list_start_times(cluster, node):
    return cluster.servers.shell(node, "docker inspect -f '{{.State.StartedAt}}' fairlead-etcd fairlead-kube-apiserver")


def test_verification_reads_the_objects(cluster, snapshot):
    cluster.run("snapshot", "verify", snapshot)
    [listed] = [item for item in cluster.list_snapshots() if item["name"] == f"snapshots/{snapshot}"]
    assert listed["verification"]["objects"] > OBJECTS
    assert cluster.servers.shell(ONE, "docker ps --all --format '{{.Names}}' | grep -i verif || true") == ""


@pytest.mark.parametrize("damage", ["truncated", "corrupted"])
def test_damaged_file_is_refused_before_anything_stops(cluster, snapshot, tmp_path, damage):
    path, started = tmp_path / "snapshot.db", list_start_times(cluster, ONE)
    cluster.run("snapshot", "export", snapshot, "--out", str(path))
    content = path.read_bytes()
    path.write_bytes(content[:-4096] if damage == "truncated" else content.replace(b"/registry/", b"/registrx/", 1))
    arguments = ("--from-file", str(path), "--cluster", NAME, "--yes", NAME)
    result = cluster.servers.fairlead("snapshot", "restore", *arguments)
    assert not result.ok
    assert "truncated, corrupted" in result.errors
    assert list_start_times(cluster, ONE) == started


def test_scheduled_snapshot_is_verified_and_kept_while_s3_is_unreachable(cluster, snapshot, tmp_path):
    def find_verified():
        scheduled = (item for item in cluster.list_snapshots() if item["kind"] == "scheduled")
        return next((item for item in scheduled if item["verification"]["time"]), None)

    def list_concerns():
        return json.dumps(cluster.servers.json("status")["clusters"][0]["backups"]["concerns"])

    with run_s3_server(directory=tmp_path) as s3:
        credentials = ("--credentials-file", str(s3.credentials_file))
        cluster.run("backup", "set-s3", s3.build_url("fleet"), "--endpoint", s3.endpoint, *credentials)
    apply_control_plane(cluster.servers, "{count: 3}\n  backups: {interval: 1m, retention: 1}")

    verified = wait_for(cluster, "a scheduled snapshot is verified", find_verified)
    wait_for(cluster, "a concern reports the S3 storage", lambda: "S3" in list_concerns())
    assert verified["verification"]["objects"] > OBJECTS
    assert {copy["location"] for copy in verified["copies"]} == {"node", "controller"}
    assert f"snapshots/{snapshot}" in [item["name"] for item in cluster.list_snapshots()]

    cluster.run("backup", "unset-s3")
    apply_control_plane(cluster.servers, "{count: 3}")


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


def test_recovery_from_quorum_loss_and_return_of_the_lost_servers(cluster, objects):
    servers = cluster.servers
    servers.kubectl("create", "namespace", "after-the-snapshot")
    docker.run("kill", THREE, FOUR)
    wait_for(
        cluster, "status names the command", lambda: f"cluster recover {NAME}" in servers.fairlead("status").output
    )

    print(cluster.run("cluster", "recover", NAME, "--yes", NAME))
    cluster.refresh_kubeconfig()

    assert cluster.read_objects() == objects
    cluster.expect_members([ONE])
    servers.boot(THREE, FOUR)
    cluster.expect_ready([ONE, THREE, FOUR])
    assert servers.kubectl.try_run("get", "namespace", "after-the-snapshot").ok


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


def test_restore_with_only_s3_and_the_key(cluster, objects, tmp_path):
    servers, lab = cluster.servers, cluster.servers.lab
    with run_s3_server(directory=tmp_path) as s3:
        url, credentials = s3.build_url("fleet"), str(s3.credentials_file)
        cluster.run(
            "backup", "set-s3", url, "--endpoint", s3.endpoint, "--credentials-file", credentials, "--include-images"
        )
        cluster.run("backup", "create")  # The controller's backup is older than the snapshot.
        snapshot = cluster.create_snapshot()
        wait_for(cluster, "the snapshot is in S3", lambda: "s3" in json.dumps(cluster.list_snapshots()[0]["copies"]))
        key = shutil.copy(lab.controller_data / "seal.key", tmp_path)
        for node in (ONE, TWO, THREE):
            servers.destroy_server(node)
        assert process.stop_controller(lab)
        shutil.rmtree(lab.controller_data)

        lab.controller_data.mkdir(mode=0o700)
        shutil.copy(key, lab.controller_data)
        program = product_cli.find_executable("fairlead-controller")
        source = ("--from", url, "--s3-endpoint", s3.endpoint, "--s3-credentials-file", credentials)
        run_checked([program, "restore", "--data", lab.controller_data, *source], timeout=300, advice="")
        process.start_controller(lab, network.require_addresses(lab))
        servers.recreate_destroyed_servers()
        servers.join(FOUR)
        cluster.run("fleet", "confirm", "--yes")
        cluster.restore(snapshot)

    assert cluster.read_objects() == objects
    cluster.expect_members([FOUR])
