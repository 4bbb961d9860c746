"""Exporting and importing the keys for a snapshot's Secrets, and testing a snapshot with them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.snapshot_agent import SnapshotAgent, build_snapshot_file, run_snapshot_agent
from fairlead_wire.kubernetes import encryption

pytestmark = pytest.mark.slow

SECRET = bytes(range(32))
KEY_ID = encryption.compute_key_id(SECRET)
KEYS = encryption.render_encryption_config([(KEY_ID, SECRET)])


@pytest.fixture
def agent(beside: ThreadedServer, fairlead: Run, spec: Path) -> SnapshotAgent:
    """The agent of cluster lab. The current directory has a snapshot of another fleet, and its keys."""
    Path("other.db").write_bytes(build_snapshot_file(b"data" + encryption.get_value_prefix(KEY_ID) + b"data"))
    Path("other.keys").write_bytes(KEYS)
    fake = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    return beside.do(beside._stack.enter_async_context(run_snapshot_agent(fake, is_current=True)))


def import_snapshot(fairlead: Run, *options: str) -> str:
    snapshot = json.loads(fairlead("snapshot", "import", "other.db", "--cluster", "lab", "-o", "json", *options).out)
    assert snapshot["secret_key_ids"] == [KEY_ID, "identity"]
    return snapshot["name"].removeprefix("snapshots/")


def test_imported_keys_reach_the_sandbox_and_can_be_exported(agent: SnapshotAgent, fairlead: Run) -> None:
    name = import_snapshot(fairlead)
    fairlead("snapshot", "restore", name, "--dry-run").expect_error(KEY_ID)
    fairlead("rehearse", "-f", "cluster.yaml", "--snapshot", name).expect_error(KEY_ID)

    assert import_snapshot(fairlead, "--keys", "other.keys") == name
    assert fairlead("snapshot", "verify", name).code == 0
    assert encryption.parse_encryption_config(agent.encryption_config) == {KEY_ID: SECRET}
    assert fairlead("rehearse", "-f", "cluster.yaml", "--snapshot", name).code == 0
    [file] = [file for file in agent.rehearsals[-1].files if file.secret]
    assert (file.path, file.content) == (encryption.CONFIG_PATH, agent.encryption_config)
    assert fairlead("snapshot", "restore", name, "--dry-run").code == 0

    assert "--keys-out" in fairlead("snapshot", "export", name, "--out", "first.db").err
    assert fairlead("snapshot", "export", name, "--out", "second.db", "--keys-out", "second.keys").code == 0
    assert Path("second.db").read_bytes() == Path("other.db").read_bytes()
    assert encryption.parse_encryption_config(Path("second.keys").read_bytes()) == {KEY_ID: SECRET}
    assert Path("second.keys").stat().st_mode & 0o777 == 0o600


def test_verification_decides_whether_a_missing_key_is_needed(agent: SnapshotAgent, fairlead: Run) -> None:
    agent.failure = "cannot read secrets"
    name = import_snapshot(fairlead)
    fairlead("snapshot", "verify", name).expect_error(KEY_ID)
    fairlead("snapshot", "restore", name, "--dry-run").expect_error(KEY_ID)

    agent.failure = ""
    assert fairlead("snapshot", "verify", name).code == 0
    assert fairlead("snapshot", "restore", name, "--dry-run").code == 0


@pytest.mark.usefixtures("agent")
def test_unusable_key_file_imports_nothing(fairlead: Run) -> None:
    for content in (b"", b"text", encryption.render_encryption_config([(KEY_ID, bytes(32))]), bytes(1 << 20)):
        Path("other.keys").write_bytes(content)
        fairlead("snapshot", "import", "other.db", "--cluster", "lab", "--keys", "other.keys").expect_error("key file")
    assert json.loads(fairlead("snapshot", "ls", "lab", "-o", "json").out)["snapshots"] == []


@pytest.mark.usefixtures("agent")
def test_unencrypted_snapshot_has_no_key_file(fairlead: Run) -> None:
    snapshot = json.loads(fairlead("snapshot", "create", "lab", "-o", "json").out)
    assert snapshot["secret_key_ids"] == ["identity"]
    name = snapshot["name"].removeprefix("snapshots/")
    assert fairlead("snapshot", "export", name, "--out", "lab.db", "--keys-out", "lab.keys").code == 0
    assert not Path("lab.keys").exists()
