"""Backups, restores and moves of volumes, with a busy PostgreSQL on a containerd cluster with a Docker worker."""

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab, PodRuntime
from fairlead_controller.volumes.cluster.objects import COMMAND_ANNOTATION, MODE_ANNOTATION
from fairlead_testing.lab import postgres_image
from fairlead_testing.lab.busy_postgres import AMCHECK, IS_BALANCED, POD, build_server_script, query, record_rows
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.plain_control_plane import read_secret_from_export
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS
from fairlead_testing.lab.volume_lab import change_volumes, mount_device, set_bucket
from fairlead_testing.lab.workloads import build_pod, build_pvc, build_stateful_set, eventually
from fairlead_testing.s3_server import run_s3_server
from fairlead_testing.small_disk import create_loop_device

LAB = Lab("volumes", 2)
CONTAINERD, DOCKER = LAB.nodes
SPEC = {
    "controlPlane": {"schedulable": True},
    "pools": DOCKER_POOLS,
    "addons": {"sharedStorage": True},
    "backups": {"volumeCopies": False},  # A running copy has a directory, which tests would take for a leftover.
}
PVC = f"data-{POD}"
CLAIM = f"default/{PVC}"
POSTGRES = {"image": postgres_image.IMAGE}
SERVE = build_server_script("-c shared_buffers=2MB")


@pytest.fixture(scope="module")
def lab():
    """A cluster with the database, and on each node a pod and a claim that are named after the node."""
    archive = postgres_image.ensure_image_archive()
    ImageBuilder().build(["restic"])  # a lab includes optional images only if they are cached
    with run_s3_server() as s3, run_bare_servers(LAB, PodRuntime.CONTAINERD) as lab:
        mount_shared_disk(lab)
        lab.join()
        for node in LAB.nodes:
            docker.load_archive(node, archive, timeout=300)
        lab.run("node", "label", DOCKER, DOCKER_LABEL)
        lab.spec_fields = SPEC
        lab.apply()
        assert lab.kubectl.list_runtimes() == ["containerd", "docker"]
        set_bucket(lab, s3)
        lab.kubectl.apply_objects(
            build_stateful_set("db", script=SERVE, container=POSTGRES),
            *map(build_pvc, (*LAB.nodes, "scheduled", "excluded")),
            *(build_pod(node, node, claim=node) for node in LAB.nodes),
            build_reader("idle", ["scheduled", "excluded"]),
        )
        yield lab


def mount_shared_disk(lab):
    """Mount one file system on all nodes, which share a kernel."""
    with create_loop_device("ext4", 1024) as device:
        for node in LAB.nodes:
            mount_device(lab, node, device, "/mnt/shared")
    lab.shell(DOCKER, "touch /mnt/shared/.fairlead-shared")


def build_reader(name, claims):
    """Build a pod with PostgreSQL's programs that mounts each claim at /CLAIM."""
    container = POSTGRES | {"volumeMounts": [{"name": claim, "mountPath": f"/{claim}"} for claim in claims]}
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    return build_pod(name, script="while true; do sleep 60; done", container=container, volumes=volumes)


def get_volume(lab, claim=CLAIM):
    [volume] = lab.json("volume", "ls", claim)["volumes"]
    return volume


def change_volume(lab, *args):
    """Run a `fairlead volume` command, and return its operation."""
    [operation] = change_volumes(lab, *args)
    return operation


def back_up(lab, claim=CLAIM, method="freeze"):
    backup = change_volume(lab, "backup", claim)["backup"]
    print(backup)
    assert backup["method"] == method
    assert backup["verify_time"]
    return backup["id"]


def read_from_backup(lab, name, script):
    """Restore a claim's newest backup into a new claim, and run a script in its directory."""
    change_volume(lab, "restore", f"default/{name}", "--to", f"default/{name}-copy")
    lab.kubectl.apply_objects(build_pod(f"{name}-copy", claim=f"{name}-copy"))
    return lab.kubectl.run_in(f"{name}-copy", f"cd /data; {script}")


def test_restore_in_place_is_undone_and_confirmed(lab):
    sql, rows = record_rows(lab)
    back_up(lab)
    query(lab, "create table newer()")
    has_newer = "select to_regclass('newer') is not null"

    assert change_volume(lab, "restore", CLAIM)["phase"] == "await-confirmation"
    assert (query(lab, has_newer), query(lab, sql)) == ("f", rows)

    undo = change_volume(lab, "undo", CLAIM)
    assert query(lab, has_newer) == "t"
    lab.shell(undo["previous_node"], f"test -d {undo['previous_path']}/postgres")

    change_volume(lab, "confirm", CLAIM)
    assert not lab.shell(undo["previous_node"], f"find $(dirname {undo['previous_path']}) -mindepth 1 -type d")
    assert query(lab, has_newer) == "t"


def test_database_moves_to_the_other_runtime_and_is_frozen_there(lab):
    sql, rows = record_rows(lab)
    [target] = set(LAB.nodes) - {get_volume(lab)["node"]}
    change_volume(lab, "move", CLAIM, "--to", target)

    assert (query(lab, sql), query(lab, IS_BALANCED)) == (rows, "t")
    assert lab.get("pod", POD)["spec"]["nodeName"] == get_volume(lab)["node"] == target
    change_volume(lab, "confirm", CLAIM)
    back_up(lab)
    lab.kubectl.run_in(POD, AMCHECK)


@pytest.mark.parametrize("node", LAB.nodes, ids=["containerd", "docker"])
def test_pre_backup_command_replaces_the_freeze_and_must_succeed(lab, node):
    lab.kubectl("annotate", "pod", node, f"{COMMAND_ANNOTATION}=cp /tmp/dump /data")
    assert not lab.fairlead("volume", "backup", f"default/{node}", "--yes").ok
    assert get_volume(lab, f"default/{node}")["backups"] == []

    lab.kubectl.run_in(node, "echo rows > /tmp/dump")
    back_up(lab, f"default/{node}", "command")
    assert read_from_backup(lab, node, "cat dump") == "rows"


def test_shared_volume_with_writers_on_both_nodes(lab):
    writers = [build_pod(f"writer-{node}", node, claim="files") for node in LAB.nodes]
    lab.kubectl.apply_objects(build_pvc("files", mode="ReadWriteMany", storageClassName="shared"), *writers)
    for node in LAB.nodes:
        lab.kubectl.run_in(f"writer-{node}", f"echo {node} >> /data/rows")

    back_up(lab, "default/files")
    assert read_from_backup(lab, "files", "cat rows").split() == [*LAB.nodes]


def test_plain_control_plane_returns_a_secret_from_an_export(lab, tmp_path):
    lab.kubectl("create", "secret", "generic", "password", "--from-literal=key=value")
    lab.run("cluster", "export", LAB.name, "--out", str(tmp_path / "export"))
    assert read_secret_from_export(tmp_path / "export", "default", "password") == {"key": b"value"}


def test_snapshot_restore_brings_back_only_the_deleted_directory(lab):
    sql, rows = record_rows(lab)
    back_up(lab)
    snapshot = lab.create_snapshot()
    lab.kubectl.run_in(DOCKER, "echo newer > /data/dump")
    path = lab.get("pv", lab.get("pvc", PVC)["spec"]["volumeName"])["spec"]["local"]["path"]
    lab.kubectl("scale", "statefulset/db", "--replicas=0")
    lab.kubectl("delete", "pod", POD, "--ignore-not-found")
    lab.shell(get_volume(lab)["node"], f"rm -r {path}")

    lab.run("snapshot", "restore", snapshot, "--volumes", "--yes", LAB.name)
    assert (query(lab, sql), query(lab, IS_BALANCED)) == (rows, "t")
    assert lab.kubectl.run_when_started(DOCKER, "cat /data/dump") == "newer"
    lab.run("snapshot", "confirm", LAB.name)


def test_schedule_skips_excluded_claims(lab):
    lab.kubectl("annotate", "pvc", "--selector=app!=scheduled", f"{MODE_ANNOTATION}=false")
    lab.apply(backups={"volumes": {"interval": "1h"}, "volumeCopies": False})

    def is_verified():
        return any(backup["verify_time"] for backup in get_volume(lab, "default/scheduled")["backups"])

    eventually(is_verified, "the scheduled backup is verified")
    excluded = get_volume(lab, "default/excluded")
    assert (excluded["excluded"], excluded["backups"], excluded["operations"]) == (True, [], [])
