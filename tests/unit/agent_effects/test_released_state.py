"""The state files that a released agent wrote, other than the journal, are read completely."""

from __future__ import annotations

import json
import shutil
from dataclasses import asdict
from pathlib import Path

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_agent.components.etcd_snapshots import SNAPSHOT_DIRECTORY as SNAPSHOTS
from fairlead_agent.components.etcd_snapshots import EtcdSnapshots
from fairlead_agent.host.ledger import Ledger, list_ledgers
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.policy import load_policy
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.released import NODES, FairleadRelease, each_release

pytestmark = each_release
STATE = "control-plane/state"


@pytest.mark.parametrize("node", NODES)
def test_node_keeps_its_identity(release: FairleadRelease, node: str) -> None:
    [welcome, *_] = [
        response.welcome
        for response in release.read_session(node, "controller", session_pb2.SessionResponse)
        if response.HasField("welcome")
    ]
    identity = IdentityStore(release.directory / node / "state").load()
    assert identity is not None
    assert identity.node_id == welcome.node_id != ""


def test_every_ledger_entry_is_read(release: FairleadRelease) -> None:
    state = release.directory / STATE
    for cluster in list_ledgers(state):
        lines = (state / "ledger" / cluster / "entries").read_text().splitlines()
        assert [asdict(entry) for entry in Ledger(state, cluster).read_entries()] == [
            json.loads(line) for line in lines
        ]
    assert "released" in list_ledgers(state)


def test_node_policy_is_read(release: FairleadRelease) -> None:
    assert load_policy(release.directory / STATE / "policy.json").docker == "full"


async def test_snapshot_is_listed_with_all_metadata(release: FairleadRelease, tmp_path: Path) -> None:
    [metadata] = (release.directory / "snapshot").iterdir()
    directory = tmp_path / SNAPSHOTS.lstrip("/")
    directory.mkdir(parents=True)
    shutil.copy(metadata, directory)
    (directory / f"{metadata.stem}.db").touch()
    [snapshot] = await EtcdSnapshots(FakeRuntime(), HostPaths(str(tmp_path)), lambda: 0.0).list_all()
    assert asdict(snapshot).items() >= json.loads(metadata.read_text()).items()
