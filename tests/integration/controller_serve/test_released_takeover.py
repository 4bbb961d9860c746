"""A takeover restores the controller from the copies that a release has stored on a node."""

import json
import os
import time
from unittest.mock import AsyncMock

import pytest

from fairlead_controller.backups.objects.directory import DirectoryStore
from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.stored_snapshots import StoredSnapshots
from fairlead_controller.process.takeover import restore
from fairlead_controller.process.takeover.state import read_state
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.stored_backups import join_chunks
from fairlead_testing.released import each_release_with
from fairlead_wire.protocol.copies import COPIES_DIR, parse_copy_names

pytestmark = each_release_with("takeover")


@pytest.fixture
def state(release, tmp_path):
    return release.copy_files("takeover/state", tmp_path / "state")


def list_backups(state):
    return sorted(state.glob("copies/*/controller/*"))


@pytest.mark.parametrize(
    ("is_newest_damaged", "expected_users"), [(False, ["admin", "anna", "bob"]), (True, ["admin", "anna"])]
)
async def test_controller_and_snapshot_are_restored(
    release, state, tmp_path, monkeypatch, is_newest_damaged, expected_users
):
    query_controllers = AsyncMock(return_value={})
    monkeypatch.setattr(restore, "query_controllers", query_controllers)
    data = tmp_path / "data"
    data.mkdir()
    (data / "seal.key").write_text(release.read_text("takeover/controller/seal.key"))
    (data / "seal.key").chmod(0o600)
    if is_newest_damaged:
        newest = list_backups(state)[-1]
        newest.write_bytes(newest.read_bytes()[:-1])

    await restore.take_over(data, state, None, "", Clock(time.time, os.urandom), print)

    assert {endpoint.host for endpoint in query_controllers.call_args.args[0]} == {f"127.0.0.{n}" for n in (1, 2, 3)}
    store = SqliteStore.open_exclusive(data)
    try:
        fleet = await store.read(lambda repositories: repositories.fleets.get())
        assert (fleet.generation, fleet.fleet_endpoint.partition(":")[0]) == (2, "127.0.0.2")
        assert len(await store.read(lambda repositories: repositories.nodes.all())) == 3
        users = await store.read(lambda repositories: repositories.users.all())
        assert sorted(user.name for user in users) == expected_users

        copies = DirectoryStore(state / COPIES_DIR / fleet.id)
        replicas = StoredSnapshots(EncryptedStore(copies, await store.read_backup_key()))
        [record] = await store.read(lambda repositories: repositories.snapshots.all())
        assert await join_chunks(replicas.read(record)) == b"simulated etcd data\n"
    finally:
        await store.close()


def test_names_of_the_backups_specify_the_version_to_start(release, state):
    files = [path.name for path in list_backups(state)]
    assert [(str(name), name.version) for name in parse_copy_names(files)] == [(file, str(release)) for file in files]


def test_controller_still_knows_the_nodes_with_backups(release):
    holders = json.loads(release.read_text("takeover/controller/takeover.json"))["holders"]
    state = read_state(release.directory / "takeover/controller")
    assert {node_id: endpoint.fleet for node_id, endpoint in state.holders.items()} == {
        node_id: endpoint["fleet"] for node_id, endpoint in holders.items()
    }
