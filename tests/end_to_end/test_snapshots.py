"""etcd snapshots of the default installation."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

from fairlead_testing.lab.cluster import LabCluster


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
