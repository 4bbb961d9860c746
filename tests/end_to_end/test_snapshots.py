"""etcd snapshots, and the manual restore exactly as docs/guides/disaster-recovery.md describes it."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_testing.lab import recovery_guide
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import lab_command
from fairlead_testing.lab.workloads import eventually


def run_snapshot_command(lab: LabCluster, *args: str) -> Any:
    return lab.run_json("snapshot", *args)


@pytest.fixture
def kept(lab: LabCluster) -> Iterator[str]:
    """The name of a ConfigMap, which is deleted before and after the test."""
    name = "kept-in-the-snapshot"
    lab.kubectl("delete", "configmap", name, "after-the-snapshot", "--ignore-not-found")
    yield name
    lab.kubectl("delete", "configmap", name, "after-the-snapshot", "--ignore-not-found")


def test_a_snapshot_is_listed_and_exported_whole(lab: LabCluster, tmp_path: Path) -> None:
    created = run_snapshot_command(lab, "create", lab.name)
    listed = run_snapshot_command(lab, "ls", lab.name)
    changing = {"copies": None, "verification": None}  # both continue in the background
    assert created | changing in [snapshot | changing for snapshot in listed["snapshots"]]
    assert listed["unreachable_nodes"] == []
    name, out = created["name"].rpartition("/")[2], tmp_path / "copy.db"
    lab.run("snapshot", "export", name, "--out", str(out))
    assert hashlib.sha256(out.read_bytes()).hexdigest() == created["sha256"]
    assert out.stat().st_size == created["size_bytes"]
    assert out.stat().st_mode & 0o777 == 0o600
    assert lab.shell(lab.node, f"sha256sum {created['path']}").split()[0] == created["sha256"]
    assert lab.shell(lab.node, f"stat -c %a {created['path']}").strip() == "600"


def test_unknown_snapshot_is_not_exported(lab: LabCluster, tmp_path: Path) -> None:
    for name in (f"{lab.name}-20200101-000000", "..%2Fdata", "data"):
        result = lab.fairlead("snapshot", "export", name, "--out", str(tmp_path / "x"))
        assert not result.ok
        assert f"Snapshot {name!r} not found" in result.errors
        assert list(tmp_path.iterdir()) == []


def test_the_documented_restore_brings_a_deleted_object_back(lab: LabCluster, pod: str, kept: str) -> None:
    lab.kubectl("create", "configmap", kept, "--from-literal=key=value")
    created = run_snapshot_command(lab, "create", lab.name)
    lab.kubectl("delete", "configmap", kept)
    lab.kubectl("create", "configmap", "after-the-snapshot")
    before = lab.find_pod_process(pod)
    name = created["name"].rpartition("/")[2]
    recovery_guide.restore_etcd([lab.node], name)
    eventually(
        lambda: lab.kubectl.try_run("get", "--raw", "/readyz").ok and are_nodes_reachable(lab),
        "the API server and the agent are running again",
    )
    assert lab.get("configmap", kept)["data"] == {"key": "value"}
    assert not lab.kubectl.try_run("get", "configmap", "after-the-snapshot").ok
    assert lab.find_pod_process(pod) == before, "running pods must not restart"
    lab.shell(lab.node, "rm -r /var/lib/etcd/data.before-*")
    wait_until(
        lambda: all(line["well"] for line in json.loads(get_lab_status(lab))),
        description="the lab is healthy",
        timeout=90,
        advice=lambda: get_lab_status(lab),
    )


def are_nodes_reachable(lab: LabCluster) -> bool:
    nodes = lab.run_json("node", "ls")
    return all(node["state"] == "reachable" for node in nodes)


def get_lab_status(lab: LabCluster) -> str:

    return lab_command("status", "--name", lab.name, "-o", "json").stdout
