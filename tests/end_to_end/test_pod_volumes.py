"""Pod volumes are stored on the host: each volume type, data persistence, and the upgrade from the first release.

Pods of the first release may have their directories inside the kubelet container's image.
"""

from __future__ import annotations

import json
import re
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import catalog
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.controller_process import start_controller, stop_controller
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import eventually

NAME = "folders"
DIRECTORY_SCRIPT = "cat /data/server; echo pod > /data/pod"
FILE_SCRIPT = "cat /data; echo pod > /data"


@dataclass(frozen=True)
class VolumeCase:
    """A test case for a volume that a pod mounts at /data.

    `setup` is a shell script that runs on the node first. The source is either `host`, a `hostPath`, or `local`, the
    path of a PersistentVolume. `mount` has extra fields for the volume mount.

    `script` runs in the pod and must print `expected_output`. Afterward, `written_file` on the node must contain the
    word "pod".
    """

    name: str
    setup: str = ":"
    host: Mapping[str, str] = field(default_factory=dict)
    local: str = ""
    mount: Mapping[str, str] = field(default_factory=dict)
    script: str = DIRECTORY_SCRIPT
    expected_output: str = "server"
    written_file: str = ""


def build_mkdir_command(path: str) -> str:
    return f"mkdir -p {path} && echo server > {path}/server"


def build_socket_command(path: str) -> str:
    return f"perl -MSocket -e 'socket(S, PF_UNIX, SOCK_STREAM, 0); bind(S, sockaddr_un(\"{path}\")) or die'"


def build_host_path(kind: str, path: str) -> dict[str, str]:
    return {"type": kind, "path": path}


VOLUMES = (
    VolumeCase(
        "directory", build_mkdir_command("/srv/a"), build_host_path("Directory", "/srv/a"), written_file="/srv/a/pod"
    ),
    VolumeCase("any", build_mkdir_command("/srv/b"), {"path": "/srv/b"}, written_file="/srv/b/pod"),
    VolumeCase(
        "made-directory",
        host=build_host_path("DirectoryOrCreate", "/srv/c/new"),
        script="echo pod > /data/pod",
        expected_output="",
        written_file="/srv/c/new/pod",
    ),
    VolumeCase(
        "file", "echo server > /srv/d", build_host_path("File", "/srv/d"), script=FILE_SCRIPT, written_file="/srv/d"
    ),
    VolumeCase(
        "made-file",
        host=build_host_path("FileOrCreate", "/srv/e"),
        script=FILE_SCRIPT,
        expected_output="",
        written_file="/srv/e",
    ),
    VolumeCase(
        "socket",
        build_socket_command("/srv/f"),
        build_host_path("Socket", "/srv/f"),
        script="test -S /data && echo server",
    ),
    VolumeCase(
        "block", "mknod /srv/g b 7 0", build_host_path("BlockDevice", "/srv/g"), script="test -b /data && echo server"
    ),
    VolumeCase(
        "character",
        "mknod /srv/h c 1 5",
        build_host_path("CharDevice", "/srv/h"),
        script="test -c /data && echo server",
    ),
    VolumeCase(
        "part",
        build_mkdir_command("/srv/i/shop"),
        {"path": "/srv/i"},
        mount={"subPath": "shop"},
        written_file="/srv/i/shop/pod",
    ),
    VolumeCase(
        "part-file",
        build_mkdir_command("/srv/j"),
        {"path": "/srv/j"},
        mount={"subPath": "server"},
        script=FILE_SCRIPT,
        written_file="/srv/j/server",
    ),
    VolumeCase(
        "part-named",
        build_mkdir_command("/srv/k/part-named"),
        {"path": "/srv/k"},
        mount={"subPathExpr": "$(POD)"},
        written_file="/srv/k/part-named/pod",
    ),
    VolumeCase("local", build_mkdir_command("/mnt/disk/l"), local="/mnt/disk/l", written_file="/mnt/disk/l/pod"),
    VolumeCase(
        "local-part",
        build_mkdir_command("/mnt/m/shop"),
        local="/mnt/m",
        mount={"subPath": "shop"},
        written_file="/mnt/m/shop/pod",
    ),
    VolumeCase(
        "link", f"{build_mkdir_command('/srv/n')} && ln -s /srv/n /opt/n", {"path": "/opt/n"}, written_file="/srv/n/pod"
    ),
    VolumeCase(
        "link-part",
        f"{build_mkdir_command('/srv/o/shop')} && ln -s /srv/o /opt/o",
        {"path": "/opt/o"},
        mount={"subPath": "shop"},
        written_file="/srv/o/shop/pod",
    ),
    VolumeCase(
        "mounted-later",
        f"mkdir /mnt/p && mount -t tmpfs none /mnt/p && {build_mkdir_command('/mnt/p/shop')}",
        build_host_path("Directory", "/mnt/p"),
        mount={"subPath": "shop"},
        written_file="/mnt/p/shop/pod",
    ),
    VolumeCase(
        "new-at-the-top",
        build_mkdir_command("/data/q"),
        build_host_path("Directory", "/data/q"),
        written_file="/data/q/pod",
    ),
)


def build_volume_objects(node: str, volume: VolumeCase) -> list[dict[str, Any]]:
    """Build the PersistentVolume and PVC of a `local` volume. Other volumes need no objects."""
    if not volume.local:
        return []
    size, common = {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    node_match = [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]
    volume_spec = {
        "capacity": size,
        "local": {"path": volume.local},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": node_match}]}},
        "persistentVolumeReclaimPolicy": "Retain",
    }
    claim_spec = {"resources": {"requests": size}, "volumeName": volume.name}
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": volume.name}, "spec": {**common, **spec}}
        for kind, spec in (("PersistentVolume", volume_spec), ("PersistentVolumeClaim", claim_spec))
    ]


def create_objects(lab: LabCluster, *objects: Mapping[str, Any]) -> None:
    lab.kubectl("create", "-f", "-", stdin="".join(map(json.dumps, objects)))


def build_volume_pod(volume: VolumeCase, image: str = "nginx", exits: bool = True) -> dict[str, Any]:
    """Build a pod that runs the volume's script and exits. If `exits` is false, the pod idles instead."""
    source = {"hostPath": volume.host} if volume.host else {"persistentVolumeClaim": {"claimName": volume.name}}
    container = {
        "name": "pod",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", volume.script if exits else "trap exit TERM; while :; do sleep 1 & wait; done"],
        "env": [{"name": "POD", "value": volume.name}],
        "volumeMounts": [{"name": "data", "mountPath": "/data", **volume.mount}],
    }
    spec = {"containers": [container], "volumes": [{"name": "data", **source}]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": volume.name},
        "spec": spec | ({"restartPolicy": "Never"} if exits else {}),
    }


@pytest.fixture(scope="module")
def lab() -> Iterator[LabCluster]:
    with run_lab(Lab(NAME, 1), "--addons=basic") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def pods(lab: LabCluster) -> Iterator[None]:
    """Create one pod for each volume, all at once."""
    for volume in VOLUMES:
        lab.shell(lab.node, volume.setup)
    create_objects(
        lab,
        *(
            manifest
            for volume in VOLUMES
            for manifest in (*build_volume_objects(lab.node, volume), build_volume_pod(volume))
        ),
    )
    yield
    lab.kubectl("delete", "pods", "--all", "--timeout=60s")


@pytest.mark.usefixtures("pods")
@pytest.mark.parametrize("volume", VOLUMES, ids=lambda volume: volume.name)
def test_pod_reads_and_writes_files_on_the_host(lab: LabCluster, volume: VolumeCase) -> None:
    succeeded = "--for=jsonpath={.status.phase}=Succeeded"
    result = lab.kubectl.try_run("wait", succeeded, f"pod/{volume.name}", "--timeout=60s")
    assert result.ok, lab.kubectl("describe", "pod", volume.name)
    assert lab.kubectl("logs", volume.name).strip() == volume.expected_output
    if volume.written_file:
        assert lab.shell(lab.node, f"cat {volume.written_file}") == "pod\n"


def test_missing_mount_binary_is_reported_with_a_remedy(lab: LabCluster) -> None:
    def list_remedies() -> list[str]:
        [check] = json.loads(lab.fairlead("node", "check", "-o", "json").output)
        return [finding["cure"] for finding in check["findings"] if finding["check"] == "mount"]

    lab.shell(lab.node, "dpkg --remove --force-all mount")
    remedies = list_remedies()
    lab.shell(lab.node, "apt-get update && apt-get install --yes mount")
    assert ["package mount " in remedy for remedy in remedies] == [True]
    assert list_remedies() == []


LEDGER = VolumeCase("ledger", "mkdir /mnt/ledger", local="/mnt/ledger")
INSERT_SCRIPT = """\
import sqlite3, sys
with sqlite3.connect("/data/ledger.db") as book:
    book.execute("CREATE TABLE IF NOT EXISTS entry (word TEXT)")
    book.execute("INSERT INTO entry VALUES (?)", sys.argv[1:])
    print(*(word for [word] in book.execute("SELECT word FROM entry")))
"""


def test_database_keeps_every_row_across_kubelet_changes_and_reboot(lab: LabCluster) -> None:
    """The pod uses the agent's image, which is on every node and has Python with SQLite."""
    database = build_volume_pod(
        LEDGER, lab.shell(lab.node, "docker inspect --format '{{.Config.Image}}' fairlead-agent").strip(), False
    )
    lab.shell(lab.node, LEDGER.setup)
    create_objects(lab, *build_volume_objects(lab.node, LEDGER), database)

    def insert_and_list_rows(word: str) -> str:
        """Insert a row, and return all rows of the database."""
        write = ("exec", LEDGER.name, "--", "python3", "-c", INSERT_SCRIPT, word)
        return eventually(lambda: lab.kubectl.try_run(*write).output.strip(), f"the database accepts the row {word}")

    assert insert_and_list_rows("first") == "first"
    before = lab.wait_for_health()
    lab.apply(components={"kubelet": {"config": {"registryBurst": 11}}})
    assert lab.runs()["kubelet"].id != before["kubelet"].id
    assert insert_and_list_rows("setting") == "first setting"
    lab.shell(lab.node, "docker rm -f fairlead-kubelet")
    lab.wait_for_health()
    assert insert_and_list_rows("removed") == "first setting removed"
    newest = lab.newest_event()
    lab.boot()
    lab.wait_for_event("node-connected", newest)
    lab.wait_for_health()
    assert insert_and_list_rows("boot") == "first setting removed boot"
    lab.kubectl("delete", "pod", LEDGER.name, "--timeout=60s")
    create_objects(lab, database)
    assert insert_and_list_rows("again") == "first setting removed boot again"


OLD = VolumeCase("old", host={"path": "/srv"}, mount={"subPath": "old"})


def test_upgrade_from_the_first_release_loses_no_file(lab: LabCluster) -> None:
    """The first release's kubelet keeps pod directories in its container.

    Preflight reports them, and the suggested command saves them.
    """
    current = catalog.get_kubernetes_release(catalog.DEFAULT_VERSION)
    first = catalog.get_kubernetes_release(catalog.DEFAULT_VERSION, Edition.FIRST)
    for name in (catalog.CRI_DOCKERD, catalog.NETWORK_POLICIES):  # the lab has only their current tags
        lab.shell(lab.node, f"docker tag {current.get_image(name)} {first.get_image(name)}")
    stop_controller(lab.lab)
    with closing(sqlite3.connect(lab.lab.controller_data / "fairlead.db")) as database, database:
        database.execute("UPDATE revision SET edition = ?", (Edition.FIRST,))
    start_controller(lab.lab)
    entrypoint = "docker inspect --format '{{.Path}}' fairlead-kubelet"
    eventually(
        lambda: lab.try_shell(lab.node, f"{entrypoint} | grep kubelet | grep -v nsenter").ok,
        "the kubelet of the first edition is running",
    )
    lab.wait_for_health()
    create_objects(lab, build_volume_pod(OLD, exits=False))
    lab.kubectl("wait", "--for=condition=Ready", "pod/old", "--timeout=60s")
    lab.kubectl("exec", "old", "--", "sh", "-c", "echo kept > /data/rows; chown 33:33 /data/rows")
    assert not lab.try_shell(lab.node, "test -e /srv/old/rows").ok, (
        "the pod uses the host's directory, so there is nothing to migrate"
    )

    planned = lab.fairlead("plan", "-f", str(lab.spec_file))
    assert "`subPath` and `local` volumes" in planned.output
    refused = lab.try_apply()
    assert not refused.ok
    [copy_command] = set(re.findall(r"`(docker cp [^`]*)`", refused.output + refused.errors))
    assert re.search(r"\[kubelet-folders\] [^`]* /srv\b", refused.output + refused.errors)
    assert "(default/old)" in refused.output + refused.errors
    assert copy_command in planned.output

    lab.kubectl("delete", "pod", "old", "--timeout=60s")
    lab.shell(lab.node, copy_command)
    lab.apply()
    create_objects(lab, build_volume_pod(OLD, exits=False))
    lab.kubectl("wait", "--for=condition=Ready", "pod/old", "--timeout=60s")
    assert lab.kubectl("exec", "old", "--", "sh", "-c", "cat /data/rows; stat -c %u /data/rows") == "kept\n33"
    assert lab.shell(lab.node, "cat /srv/old/rows") == "kept\n"
