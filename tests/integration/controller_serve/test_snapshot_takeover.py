"""An etcd snapshot survives a takeover, with real controllers and agents."""

import os

import pytest

from fairlead_controller.backups import manager
from fairlead_controller.backups.objects.directory import DirectoryStore
from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.stored_snapshots import StoredSnapshots
from fairlead_controller.process.takeover import node_backups
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.controller.stored_backups import build_record
from fairlead_testing.controller.three_servers import ThreeServers
from fairlead_testing.images.fleet_images import iter_chunks

pytestmark = pytest.mark.slow

CONTENT = os.urandom(700_000)
RECORD = build_record(CONTENT)


@pytest.fixture
async def servers(tmp_path, monkeypatch):
    """Three servers. The first controller's disk has the only copy of a snapshot."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    monkeypatch.setattr(manager, "MIN_CHECK_SECONDS", 0.1)
    for name in ("CHECK_INTERVAL_SECONDS", "COMPARE_INTERVAL_SECONDS", "RETRY_SECONDS"):
        monkeypatch.setattr(node_backups, name, 0.1)
    servers = ThreeServers(tmp_path)
    await servers.first.init()
    store = SqliteStore.open_exclusive(servers.get_data_dir(1))
    objects = EncryptedStore(DirectoryStore(servers.get_data_dir(1)), await store.read_backup_key())
    await store.close()
    await StoredSnapshots(objects).write(RECORD, iter_chunks(CONTENT, len(CONTENT)))
    try:
        await servers.start_controller(1)
        for number in (1, 2, 3):
            await servers.add_node(number)
        yield servers
    finally:
        await servers.close()


async def wait_for_copies(servers, controller, holder):
    async with servers.connect(controller) as client:

        async def has_copies():
            [snapshot] = (await client.snapshots.list_snapshots(cluster="clusters/lab")).snapshots
            places = [(copy.location, copy.node) for copy in snapshot.copies]
            return places == [("controller", ""), ("replica", f"nodes/web-{holder}")]

        await wait_until(has_copies)


async def test_snapshot_is_readable_after_a_takeover_and_is_replicated_again(servers):
    await wait_for_copies(servers, controller=1, holder=2)
    await servers.make_change("anna", 2, 3)
    await servers.destroy(1)
    await servers.take_over(2)
    await servers.wait_for_agents(2, 2)
    async with servers.connect(2) as client:
        parts = [part.data async for part in client.snapshots.export_snapshot(name=f"snapshots/{RECORD.name}")]
        assert b"".join(parts) == CONTENT
        await client.fleet.confirm_fleet()
    await wait_for_copies(servers, controller=2, holder=3)
