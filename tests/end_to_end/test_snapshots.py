"""etcd snapshots of the default installation, and the manual restore of docs/guides/disaster-recovery.md."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

from fairlead_testing.lab import recovery_guide
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.workloads import eventually


def export_new_snapshot(installed: LabCluster) -> tuple[Any, Path]:
    """Create a snapshot, and return its description and its exported file."""
    created = installed.run_json("snapshot", "create", installed.name)
    name = created["name"].removeprefix("snapshots/")
    path = installed.directory / f"{name}.db"
    installed.run("snapshot", "export", name, "--out", str(path))
    return created, path


def test_a_snapshot_is_listed_and_exported_whole(installed: LabCluster) -> None:
    created, path = export_new_snapshot(installed)

    listed = installed.json("snapshot", "ls", installed.name)
    changing = {"copies": None, "verification": None}  # both continue in the background
    assert created | changing in [snapshot | changing for snapshot in listed["snapshots"]]
    assert listed["unreachable_nodes"] == []
    assert hashlib.sha256(path.read_bytes()).hexdigest() == created["sha256"]
    assert path.stat().st_size == created["size_bytes"]
    assert path.stat().st_mode & 0o777 == 0o600
    node = created["node"].removeprefix("nodes/")
    assert installed.shell(node, f"sha256sum {created['path']}").split()[0] == created["sha256"]
    assert installed.shell(node, f"stat -c %a {created['path']}").strip() == "600"


def test_unknown_snapshot_is_not_exported(installed: LabCluster) -> None:
    for name in (f"{installed.name}-20200101-000000", "..%2Fdata", "data"):
        result = installed.fairlead("snapshot", "export", name, "--out", str(installed.directory / "unknown"))

        assert not result.ok
        assert f"Snapshot {name!r} not found" in result.errors
        assert list(installed.directory.glob("*unknown*")) == []


def test_the_documented_restore_brings_a_deleted_object_back(
    installed: LabCluster, admin: Kubectl, sample_pod: str
) -> None:
    admin("delete", "configmap", "kept", "after-the-snapshot", "--ignore-not-found")
    admin("create", "configmap", "kept", "--from-literal=key=value")
    _, path = export_new_snapshot(installed)
    admin("delete", "configmap", "kept")
    admin("create", "configmap", "after-the-snapshot")
    process = installed.find_pod_process(sample_pod)

    recovery_guide.copy_snapshot(installed.nodes, path)
    recovery_guide.restore_etcd(installed.nodes, path.stem)
    eventually(lambda: admin.try_run("get", "--raw", "/readyz").ok, "the API server is ready")
    installed.wait_until_ready()

    assert admin("get", "configmap/kept", "-o=jsonpath={.data.key}") == "value"
    assert admin("get", "configmap/after-the-snapshot", "--ignore-not-found") == ""
    assert installed.find_pod_process(sample_pod) == process, "running pods must not restart"
    recovery_guide.run_script(installed.nodes, "rm -r /var/lib/etcd/data.before-*")
