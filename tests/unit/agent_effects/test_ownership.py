"""A non-root container has no capabilities, and its user owns its directories and nothing else."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.host.ownership import OwnershipReconciler
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.view import Fallback, PersistentState
from fairlead_agent.policy import NodePolicy
from fairlead_agent.runtime.container_spec import build_create_body
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task import TaskSpec

USER = 61079
ROOT_TASK = TaskSpec("etcd", "registry.k8s.io/etcd:3.7.3-0", directories=("/var/lib/etcd",))
TASK = replace(ROOT_TASK, user=USER, owned_directories=("/var/lib/etcd/data",))


@pytest.fixture
def etcd(tmp_path: Path) -> Path:
    """The host's /var/lib/etcd, which only its owner can enter."""
    directory = tmp_path / "var/lib/etcd"
    directory.mkdir(mode=0o700, parents=True)
    return directory


def build_reconciler(root: Path, task: TaskSpec, fallback: TaskSpec | None = None) -> OwnershipReconciler:
    fallbacks = {"etcd": Fallback(fallback, fallback.hash, ())} if fallback else {}
    state = PersistentState(Assignment("lab", "lab-1", tasks=(task,)), fallbacks=fallbacks)
    return OwnershipReconciler(HostPaths(str(root)), NodePolicy(), lambda: state)


def test_non_root_container_drops_all_capabilities() -> None:
    body, root_body = build_create_body("lab", TASK), build_create_body("lab", ROOT_TASK)
    assert (body["User"], body["HostConfig"]["CapDrop"]) == (f"{USER}:{USER}", ["ALL"])
    assert "no-new-privileges" in body["HostConfig"]["SecurityOpt"]
    assert (root_body["User"], "CapDrop" in root_body["HostConfig"]) == ("0:0", False)


async def test_repair_never_creates_a_directory(tmp_path: Path, etcd: Path) -> None:
    await build_reconciler(tmp_path, TASK).repair()
    assert not (etcd / "data").exists()


@pytest.mark.root
async def test_new_directory_is_private_and_reachable(tmp_path: Path, etcd: Path) -> None:
    await build_reconciler(tmp_path, TASK).prepare(TASK)
    data, parent = (etcd / "data").stat(), (tmp_path / "var/lib/etcd").stat()
    assert (data.st_uid, data.st_gid, data.st_mode & 0o777) == (USER, USER, 0o700)
    assert (parent.st_uid, parent.st_mode & 0o777) == (0, 0o711)


@pytest.mark.root
@pytest.mark.parametrize(
    ("task", "fallback", "owner"), [(TASK, None, USER), (ROOT_TASK, TASK, USER), (ROOT_TASK, None, 0)]
)
async def test_files_that_root_wrote_are_transferred_while_a_non_root_container_may_run(
    tmp_path: Path, etcd: Path, task: TaskSpec, fallback: TaskSpec | None, owner: int
) -> None:
    log = etcd / "data/member/wal/0.wal"
    log.parent.mkdir(parents=True)
    log.touch()
    await build_reconciler(tmp_path, task, fallback).repair()
    assert {path.stat().st_uid for path in (log, log.parent, etcd / "data")} == {owner}


@pytest.mark.root
async def test_symlinks_do_not_transfer_other_files(tmp_path: Path, etcd: Path) -> None:
    snapshot = etcd / "snapshots/a.db"
    snapshot.parent.mkdir()
    snapshot.touch()
    (etcd / "data").mkdir()
    (etcd / "data/file").symlink_to(snapshot)
    (etcd / "data/directory").symlink_to(snapshot.parent)
    await build_reconciler(tmp_path, TASK).repair()
    assert (snapshot.stat().st_uid, snapshot.parent.stat().st_uid) == (0, 0)


@pytest.mark.root
async def test_directory_that_the_node_policy_forbids_is_not_transferred(tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    await build_reconciler(tmp_path, replace(TASK, owned_directories=("/root",))).repair()
    assert (tmp_path / "root").stat().st_uid == 0
