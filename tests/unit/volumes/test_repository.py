"""A failed restic command never counts as a backup or a restore, and no cleanup deletes a recorded backup."""

import json
import os
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.model.backups.volumes import BackupMethod, Volume, VolumeBackup, VolumeRepository
from fairlead_controller.volumes.expiry import cleanup
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, get_repository_path
from fairlead_controller.volumes.repositories.repository import SOME_FILES_UNREADABLE, PassOptions, ResticRepository
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability

NODE = "lab-1"
PATH = "volumes/lab/shop_data"
VOLUME = Volume("shop/data", "pvc-1", NODE, "/srv/pvc-1")
OLD_BACKUP = VolumeBackup("old", 0.0, BackupMethod.IDLE)
VANISHED = "lstat /data/wal: no such file or directory"
UNREADABLE = "read /data/rows: input/output error"


class FakeNode:
    """Replaces `ClusterAccess`. Its restic stores the snapshot `new`, prints `errors`, and exits with `code`."""

    def __init__(self):
        self.deps = Mock(clock=Mock(now=lambda: 100.0, random_bytes=os.urandom))
        self.has_directory = AsyncMock(return_value=True)
        self.storage = MemoryBucket()
        bucket = Mock(files=self.storage, unencrypted=self.storage, objects=self.storage, key=Mock(secret=b"key"))
        self.catalog = VolumeCatalog(bucket)
        self.repository = ResticRepository(self, self.catalog, PATH, {}, lambda count: None)
        self.code = 0
        self.errors = []
        self.reported_snapshot = "new"
        self.server_error = None
        self.last_grant = None

    def require_node(self, name):
        return Mock(id=name, facts=Mock(capabilities=set(Capability)))

    async def run_step(self, node, volume, seconds=0, run_restic=None, **fields):
        if run_restic is None:
            return VolumeResult()
        self.last_grant = self.repository.grants[node, run_restic.grant]
        if self.last_grant.command == "backup":
            self.last_grant.snapshots.append("new")
            await self.last_grant.before_snapshot("new")
            self.storage.files[f"{PATH}/snapshots/new"] = b""
        self.last_grant.error = self.server_error
        lines = [{"message_type": "error", "error": {"message": message}} for message in self.errors]
        lines.append({"message_type": "summary", "snapshot_id": self.reported_snapshot, "total_bytes_processed": 1})
        output = "\n".join(json.dumps(line, separators=(",", ":")) for line in lines)
        return VolumeResult(code=self.code, output=output)

    async def list_snapshots(self):
        return await self.storage.list_names(f"{PATH}/snapshots")


@pytest.fixture
async def node():
    """A node whose repository has one backup."""
    node = FakeNode()
    node.storage.files[f"{PATH}/snapshots/old"] = b""
    await node.catalog.write(VolumeRepository(PATH, VOLUME, (OLD_BACKUP,)))
    return node


@pytest.mark.parametrize(
    ("code", "errors", "has_running_writers"),
    [
        (1, [], False),
        (SOME_FILES_UNREADABLE, [UNREADABLE], False),
        (SOME_FILES_UNREADABLE, [VANISHED], False),
        (SOME_FILES_UNREADABLE, [VANISHED, UNREADABLE], True),
    ],
)
async def test_final_pass_that_misses_files_fails_and_leaves_no_snapshot(node, code, errors, has_running_writers):
    node.code = code
    node.errors = errors
    with pytest.raises(Refused):
        await node.repository.run_pass(NODE, VOLUME, None, PassOptions(has_running_writers=has_running_writers))
    await node.repository.close()
    assert await node.list_snapshots() == ["old"]


@pytest.mark.parametrize(
    ("options", "error"), [(PassOptions(is_final=False), UNREADABLE), (PassOptions(has_running_writers=True), VANISHED)]
)
async def test_pass_of_a_volume_in_use_may_miss_files(node, options, error):
    node.code = SOME_FILES_UNREADABLE
    node.errors = [error]
    assert (await node.repository.run_pass(NODE, VOLUME, None, options)).backup.id == "new"


async def test_backup_of_a_copy_is_a_final_pass(node):
    node.code = SOME_FILES_UNREADABLE
    node.errors = [UNREADABLE]
    with pytest.raises(Refused):
        await node.repository.back_up_copy(NODE, VOLUME, "copy", None)
    assert (await node.catalog.read(PATH)).backups == (OLD_BACKUP,)


async def test_pass_that_reports_an_earlier_snapshot_fails(node):
    node.reported_snapshot = "old"
    with pytest.raises(Refused):
        await node.repository.run_pass(NODE, VOLUME, None, PassOptions())


async def test_pass_fails_if_the_controller_has_denied_a_request(node):
    node.server_error = Refused("A pod has started.")
    with pytest.raises(Refused) as raised:
        await node.repository.run_pass(NODE, VOLUME, None, PassOptions())
    assert raised.value is node.server_error


async def test_grant_ends_with_its_command(node):
    await node.repository.run_pass(NODE, VOLUME, None, PassOptions())
    assert node.repository.grants == {}
    assert node.last_grant.error  # an open connection still has the grant
    with pytest.raises(Refused):
        await node.last_grant.before_snapshot("late")  # the record may have another writer by now


async def test_missing_directory_is_not_backed_up(node):
    node.has_directory.return_value = False
    with pytest.raises(Refused):
        await node.repository.prepare(NODE, VOLUME)


@pytest.mark.parametrize("file", ["config", "data/ab/abcd"])
async def test_keys_of_a_used_repository_survive_the_loss_of_its_record(node, file):
    await node.catalog.delete(PATH)
    node.storage.files |= {f"{PATH}/keys/first": b"", f"{PATH}/{file}": b""}
    await node.repository.prepare(NODE, VOLUME)
    assert f"{PATH}/keys/first" in node.storage.files


@pytest.mark.parametrize("has_copy", [False, True])
async def test_failed_download_fails_the_restore(node, has_copy):
    node.has_directory.return_value = has_copy
    node.code = 1
    with pytest.raises(Refused):
        await node.repository.restore(NODE, VOLUME, "copy", OLD_BACKUP)


async def test_failed_check_verifies_no_backup_and_stops_cleanups(node):
    await node.catalog.write(VolumeRepository(PATH, VOLUME, (OLD_BACKUP,), preliminary_ids=("leftover",)))
    node.storage.files[f"{PATH}/snapshots/leftover"] = b""
    node.code = 1
    with pytest.raises(Refused):
        await node.repository.verify(NODE, VOLUME)
    await cleanup.clean_repository(node.catalog, PATH)
    assert (await node.catalog.read(PATH)).backups == (OLD_BACKUP,)
    assert await node.list_snapshots() == ["leftover", "old"]


async def test_backup_without_a_snapshot_is_not_verified(node):
    del node.storage.files[f"{PATH}/snapshots/old"]
    assert (await node.repository.verify(NODE, VOLUME)).backups == ()


async def test_expiry_deletes_only_the_expired_backups(node):
    backup = await node.repository.back_up_copy(NODE, VOLUME, "copy", None)
    await node.repository.expire(await node.catalog.read(PATH), [OLD_BACKUP])
    await node.repository.close()
    assert (await node.catalog.read(PATH)).backups == (backup,)
    assert await node.list_snapshots() == ["new"]


async def test_cleanup_keeps_a_snapshot_that_became_a_backup(node):
    record = await node.catalog.read(PATH)
    await node.catalog.write(replace(record, preliminary_ids=("old", "leftover")))
    node.storage.files[f"{PATH}/snapshots/leftover"] = b""
    await cleanup.clean_repository(node.catalog, PATH)
    assert await node.list_snapshots() == ["old"]


async def test_snapshot_of_a_user_is_not_deleted_because_a_node_uploads_it_again(node):
    node.storage.files[f"{PATH}/snapshots/new"] = b""
    with pytest.raises(Refused):
        await node.repository.run_pass(NODE, VOLUME, None, PassOptions())
    await node.repository.close()
    await cleanup.clean_repository(node.catalog, PATH)
    assert await node.list_snapshots() == ["new", "old"]


@pytest.mark.parametrize(
    ("lineage", "is_in_use", "is_cleaned"), [("", False, True), ("", True, False), ("restored", False, False)]
)
async def test_cleaner_skips_repositories_in_use_and_those_of_another_controller(node, lineage, is_in_use, is_cleaned):
    path = get_repository_path("lab", VOLUME, "")
    await node.catalog.write(VolumeRepository(path, VOLUME, preliminary_ids=("leftover",)))
    node.storage.files[f"{path}/snapshots/leftover"] = b""
    store = Mock(read=AsyncMock(return_value=[Mock(is_running=is_in_use, repository=path)]))
    await cleanup.RepositoryCleaner(store, lambda path: nullcontext()).run_round(node.catalog, lineage, 0.0)
    assert (f"{path}/snapshots/leftover" not in node.storage.files) == is_cleaned


async def test_cleaner_skips_a_repository_whose_operation_started_before_the_lock(node):
    path = get_repository_path("lab", VOLUME, "")
    await node.catalog.write(VolumeRepository(path, VOLUME, preliminary_ids=("first-pass",)))
    node.storage.files[f"{path}/snapshots/first-pass"] = b""
    store = Mock(read=AsyncMock(return_value=[]))

    def lock(path):
        store.read.return_value = [Mock(is_running=True, repository=path)]
        return nullcontext()

    await cleanup.RepositoryCleaner(store, lock).run_round(node.catalog, "", 0.0)
    assert f"{path}/snapshots/first-pass" in node.storage.files
