"""The actions on etcd data and snapshot downloads lose nothing, whichever step fails or is interrupted."""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fairlead_agent.components.etcd_snapshots import EtcdSnapshots
from fairlead_agent.components.restore.directories import DataDirectories
from fairlead_agent.components.restore.etcd_data import HostEtcdData
from fairlead_agent.components.restore.etcdutl import build_create_body
from fairlead_agent.effects import DiskFull, DownloadInterrupted, HostFailure, PermanentFailure, SnapshotDamaged
from fairlead_agent.host.paths import HostPaths
from fairlead_testing.agent.fake_etcdutl import FakeEtcdutl, build_snapshot_file
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_wire.errors import FairleadError, Missing, Refused, Unreachable
from fairlead_wire.protocol.actions import Action, ActionKind, EtcdDataParameters
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.reasons import Reason

NAME, CONTENT = "lab-20260724-101500", build_snapshot_file({"revision": 40, "objects": "restored"})
SHA256 = hashlib.sha256(CONTENT).hexdigest()
LIVE = {"revision": 70, "objects": "live"}
PARAMETERS = EtcdDataParameters("etcd:1", NAME, SHA256, "a=https://192.0.2.1:2380,b=https://192.0.2.2:2380", 1000)
INSPECT, SAVE, STAGE, SWITCH, SET_ASIDE, DISCARD_STAGED, DISCARD = (
    Action(kind, "0123456789ab", PARAMETERS) for kind in ActionKind if kind.endswith("-etcd-data")
)


class Crash(BaseException):
    """The agent was killed."""


class Node:
    """A host in a temporary directory, whose controller sends `content` and then raises `error`."""

    def __init__(self, root: Path) -> None:
        self.directory, self.etcdutl, self.refusal = root / "var/lib/etcd", FakeEtcdutl(root), ""
        self.content, self.downloads = CONTENT, 0
        self.error: FairleadError | None = None
        self.is_stalled = False
        paths = HostPaths(str(root))
        self.snapshots = EtcdSnapshots(FakeRuntime(), paths, lambda: 1000.0, self.download)
        self.data = HostEtcdData(paths, self.snapshots, self.etcdutl, lambda path: self.refusal)
        self.database = self.directory / "data/member/snap/db"
        self.database.parent.mkdir(parents=True)
        self.database.write_text(json.dumps(LIVE))

    async def download(self, name: str) -> AsyncGenerator[bytes, None]:
        self.downloads += 1
        yield self.content[:10]
        if self.is_stalled:
            await asyncio.Event().wait()
        if self.error is not None:
            raise self.error
        yield self.content[10:]

    async def perform(self, *actions: Action) -> tuple[Snapshot, ...]:
        return [await self.data.perform(action, "b") for action in actions][-1]

    def read(self, directory: str = "data") -> Any:
        return json.loads((self.directory / directory / "member/snap/db").read_text())

    def list_names(self, pattern: str = "data*") -> list[str]:
        return sorted(path.name for path in self.directory.glob(pattern))


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr("os.fsync", lambda fd: None)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=1 << 40))
    return Node(tmp_path)


async def test_restore_keeps_the_previous_data_until_it_is_discarded(node: Node) -> None:
    (node.directory / "data.before-1798372700").mkdir()
    await node.perform(STAGE, STAGE)
    assert node.read() == LIVE
    await node.perform(SWITCH, STAGE, SWITCH, DISCARD_STAGED)
    restored = node.read()
    assert (restored["objects"], restored["revision"], node.read("data.before-0123456789ab")) == (
        "restored",
        1000,
        LIVE,
    )
    assert restored["flags"]["initial-advertise-peer-urls"] == "https://192.0.2.2:2380"
    assert (restored["flags"]["name"], restored["flags"]["initial-cluster-token"]) == ("b", "restore-0123456789ab")
    assert len(node.etcdutl.calls) == 2
    await node.perform(DISCARD)
    assert node.list_names() == ["data", "data.before-1798372700"], "the backup of a manual restore stays"


async def test_restore_works_on_a_new_server(node: Node) -> None:
    shutil.rmtree(node.directory)
    assert await node.perform(DISCARD, SET_ASIDE, INSPECT) == ()
    await node.perform(STAGE, SWITCH, SWITCH)
    assert (node.list_names(), node.read()["objects"]) == (["data"], "restored")


@pytest.mark.parametrize("is_superseded", [False, True])
@pytest.mark.parametrize("renames", range(5))
async def test_crash_at_any_rename_leaves_old_or_restored_data(
    node: Node, monkeypatch: pytest.MonkeyPatch, renames: int, is_superseded: bool
) -> None:
    rename, remaining = Path.rename, iter(range(renames))

    def rename_or_crash(path: Path, target: Path) -> Path:
        if next(remaining, None) is None:
            raise Crash
        return rename(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", rename_or_crash)
        with pytest.raises(Crash):
            await node.perform(STAGE, SWITCH)
    if is_superseded:
        await node.data.finish_switch()
        assert node.read()["objects"] == ("live" if renames < 3 else "restored")
    else:
        await node.perform(STAGE, SWITCH)
        assert node.list_names() == ["data", "data.before-0123456789ab"]
        assert (node.read()["objects"], node.read("data.before-0123456789ab")) == ("restored", LIVE)


async def test_switch_without_staged_data_changes_nothing(node: Node) -> None:
    await node.perform(STAGE, DISCARD_STAGED)
    with pytest.raises(PermanentFailure):
        await node.perform(SWITCH)
    assert (node.list_names(), node.read()) == (["data"], LIVE)


async def test_changed_member_list_is_staged_again(node: Node) -> None:
    await node.perform(STAGE, replace(STAGE, etcd=replace(PARAMETERS, initial_cluster="b=https://b")), SWITCH)
    assert node.read()["flags"]["initial-cluster"] == "b=https://b"


async def test_saved_data_is_a_snapshot_that_can_be_restored(node: Node) -> None:
    assert [item.revision for item in await node.perform(INSPECT)] == [70]
    [snapshot] = await node.perform(SAVE, SAVE)
    assert await node.snapshots.list_all() == (snapshot,)
    await node.perform(replace(STAGE, etcd=replace(PARAMETERS, sha256=snapshot.sha256)), SWITCH)
    assert (node.read()["objects"], node.downloads) == ("live", 0)
    with pytest.raises(PermanentFailure):
        await node.perform(SAVE)
    assert await node.snapshots.list_all() == (snapshot,)


async def test_inspection_separates_damaged_data_from_a_killed_tool(node: Node) -> None:
    node.etcdutl.failures = [(137, "")]
    with pytest.raises(HostFailure) as raised:
        await node.perform(INSPECT)
    assert raised.type is HostFailure
    node.database.write_text("garbage")
    assert await node.perform(INSPECT) == ()


async def test_data_that_was_set_aside_is_never_deleted(node: Node) -> None:
    await node.perform(SET_ASIDE, SET_ASIDE, STAGE, DISCARD)
    await node.data.delete_copies()
    assert (node.list_names(), node.read("data.lost-0123456789ab")) == (["data.lost-0123456789ab"], LIVE)


async def test_node_policy_protects_previous_data(node: Node) -> None:
    node.refusal = "forbidden"
    await node.perform(STAGE, SWITCH, DISCARD_STAGED)
    with pytest.raises(PermanentFailure, match="forbidden"):
        await node.perform(DISCARD)
    assert node.read("data.before-0123456789ab") == LIVE


@pytest.mark.parametrize(
    "action",
    [
        replace(STAGE, operation_id="../x"),
        replace(SET_ASIDE, operation_id=""),
        replace(SAVE, etcd=replace(PARAMETERS, snapshot="../data")),
        replace(STAGE, etcd=replace(PARAMETERS, snapshot="../data")),
        replace(STAGE, etcd=replace(PARAMETERS, sha256="")),
        replace(STAGE, etcd=replace(PARAMETERS, initial_cluster="a=https://a")),
    ],
)
async def test_invalid_action_changes_nothing(node: Node, action: Action) -> None:
    with pytest.raises(PermanentFailure):
        await node.perform(action)
    assert node.list_names("*") == ["data"]


async def test_truncated_snapshot_is_not_staged(node: Node) -> None:
    node.content = CONTENT[:-1]
    with pytest.raises(SnapshotDamaged):
        await node.perform(replace(STAGE, etcd=replace(PARAMETERS, sha256=hashlib.sha256(node.content).hexdigest())))
    assert node.list_names() == ["data"]


async def test_full_disk_loses_no_snapshot(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.snapshots.ensure_local(NAME, SHA256)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=1 << 20))
    other = replace(PARAMETERS, snapshot="lab-20260724-101501")
    for action in (STAGE, replace(STAGE, etcd=other), replace(SAVE, etcd=other)):
        with pytest.raises(DiskFull):
            await node.perform(action)
    assert (node.list_names(), node.list_names("snapshots/*")) == (["data"], [f"{NAME}.db", f"{NAME}.json"])


async def test_only_a_missing_or_damaged_snapshot_is_downloaded(node: Node) -> None:
    paths = await asyncio.gather(*(node.snapshots.ensure_local(NAME, SHA256) for _ in range(2)))
    assert (set(paths), node.downloads) == ({f"/var/lib/etcd/snapshots/{NAME}.db"}, 1)
    file = node.directory / f"snapshots/{NAME}.db"
    file.write_bytes(b"damaged")
    node.error = Missing("No other copy exists.")
    with pytest.raises(SnapshotDamaged):
        await node.snapshots.ensure_local(NAME, SHA256)
    node.error = None
    await node.snapshots.ensure_local(NAME, SHA256)
    assert (file.read_bytes(), file.stat().st_mode & 0o777) == (CONTENT, 0o600)
    assert [snapshot.sha256 for snapshot in await node.snapshots.list_all()] == [SHA256]


async def test_download_keeps_another_snapshot_with_the_same_name(node: Node) -> None:
    [saved] = await node.perform(SAVE)
    await node.snapshots.ensure_local(NAME, SHA256)
    assert node.list_names("snapshots/*.db.*") == [f"{NAME}.db.{saved.sha256[:12]}"]


@pytest.mark.parametrize(
    ("setting", "value", "failure"),
    [
        ("content", CONTENT[:-1], SnapshotDamaged),
        ("error", Refused("Damaged.", reason=Reason.SNAPSHOT_DAMAGED), SnapshotDamaged),
        ("error", Unreachable("Disconnected."), DownloadInterrupted),
        ("error", Missing("Not found."), HostFailure),
        ("is_stalled", True, DownloadInterrupted),
    ],
)
async def test_failed_download_leaves_no_file(
    node: Node, monkeypatch: pytest.MonkeyPatch, setting: str, value: object, failure: type[HostFailure]
) -> None:
    monkeypatch.setattr("fairlead_agent.components.snapshot_download.STALL_TIMEOUT_SECONDS", 0)
    setattr(node, setting, value)
    with pytest.raises(HostFailure) as raised:
        await node.snapshots.ensure_local(NAME, SHA256)
    assert (raised.type, node.list_names("snapshots/*")) == (failure, [])


def test_etcdutl_has_no_network() -> None:
    assert build_create_body("etcd:1", (), "/var/lib/etcd")["HostConfig"]["NetworkMode"] == "none"


def test_copies_that_a_user_made_are_not_deleted(tmp_path: Path) -> None:
    kept = {"data.before-upgrade", "data.before-202612281200", "data.before-0123456789ab.keep"}
    for name in (*kept, "data.before-0123456789ab", "data.before-0123456789ab.1"):
        (tmp_path / name).mkdir()
    DataDirectories(tmp_path).delete("before")
    assert {path.name for path in tmp_path.iterdir()} == kept
