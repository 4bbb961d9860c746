"""A prune deletes only the files that restic has hidden, and only after a successful check without them."""

from unittest.mock import Mock

import pytest

from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.model.backups.volumes import BackupMethod, Volume, VolumeBackup, VolumeRepository
from fairlead_controller.volumes.repositories import prune
from fairlead_controller.volumes.repositories.prune_cache import CacheFull
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused

VOLUME = Volume("shop/data", "pvc-1", "lab-1", "/srv/pvc-1")
RECORD = VolumeRepository("repo", VOLUME, (VolumeBackup("a", 0.0, BackupMethod.IDLE),))
REPLACED = {"repo/data/aa/old", "repo/index/old"}
REPACKED = {"repo/data/bb/new", "repo/index/new"}
SNAPSHOT = "repo/snapshots/a"
BLOB = b"data " + b"a" * 64 + b"\n"


class FakeRestic:
    """Replaces a pack and its index in the draft. `during_check` runs instead of `restic check`."""

    def __init__(self):
        self.storage = MemoryBucket(dict.fromkeys((SNAPSHOT, *REPLACED), b""))
        self.during_check = Mock()
        self.blob_lines = []

    async def run(self, grant, command, *arguments, cache=None, on_line=None):
        if command == "prune":
            self.prune_arguments = arguments
            if cache:
                (cache / "old").touch()
                (cache / "new").touch()
            self.storage.files |= dict.fromkeys(REPACKED, b"")
            grant.draft.created |= REPACKED
            grant.draft.hidden |= REPLACED
        elif command == "list":
            for line in self.blob_lines:
                on_line(line)
        elif command == "check":
            self.cached = cache and [file.name for file in cache.iterdir()]
            self.during_check(*arguments)

    async def prune(self):
        await prune.prune_repository(Mock(files=self.storage, unencrypted=self.storage), RECORD, DiskReserve())


@pytest.fixture
def restic(monkeypatch):
    restic = FakeRestic()
    monkeypatch.setattr(prune, "run_restic", restic.run)
    return restic


async def test_checked_draft_replaces_the_old_files(restic):
    await restic.prune()
    assert restic.storage.files.keys() == {SNAPSHOT, *REPACKED}


@pytest.mark.parametrize(
    ("lines", "reads_data"), [([BLOB], False), ([BLOB, BLOB], True), ([b"another format\n"], True)]
)
async def test_check_reads_all_data_unless_each_blob_has_one_entry(restic, lines, reads_data):
    restic.blob_lines = lines
    await restic.prune()
    assert ("--read-data" in restic.during_check.call_args.args) == reads_data
    assert ("--max-unused=0" in restic.prune_arguments) == reads_data


async def test_check_reads_the_new_files_from_the_bucket(restic):
    await restic.prune()
    assert restic.cached == ["old"]


async def test_full_cache_repeats_the_prune_without_a_cache(restic):
    restic.during_check.side_effect = [CacheFull("Full."), None]
    await restic.prune()
    assert restic.cached is None
    assert restic.storage.files.keys() == {SNAPSHOT, *REPACKED}


async def test_failed_check_keeps_the_old_files(restic):
    restic.during_check.side_effect = Refused("The repository contains errors.")
    with pytest.raises(Refused):
        await restic.prune()
    assert restic.storage.files.keys() == {SNAPSHOT, *REPLACED}


async def test_snapshot_that_the_check_has_not_seen_prevents_all_deletions(restic):
    restic.during_check = lambda *_: restic.storage.files.update({"repo/snapshots/late": b""})
    with pytest.raises(Refused):
        await restic.prune()
    assert restic.storage.files.keys() >= REPLACED | REPACKED


async def test_data_of_a_missing_snapshot_is_kept(restic):
    del restic.storage.files[SNAPSHOT]
    with pytest.raises(Refused):
        await restic.prune()
    assert restic.storage.files.keys() == REPLACED
