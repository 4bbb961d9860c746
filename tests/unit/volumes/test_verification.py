"""Verification downloads a weekly share however often backups run, and covers every pack."""

import hashlib
import json
import random
from contextlib import suppress
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.backups.objects.s3 import StoredObject
from fairlead_controller.model.backups.volumes import BackupMethod, Volume, VolumeBackup, VolumeRepository
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_retention import list_expired_backups
from fairlead_controller.volumes.expiry import cleanup
from fairlead_controller.volumes.repositories import prune, repository
from fairlead_controller.volumes.repositories.catalog import RECORD_NAME, VolumeCatalog
from fairlead_controller.volumes.repositories.read_back import Listing
from fairlead_controller.volumes.repositories.rest_server import RestConnection
from fairlead_testing.simulation.volumes.restic import MemoryBucket
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

DAY = 86_400
PATH = "volumes/lab/shop_data"
VOLUME = Volume("shop/data", "pvc-1", "lab-1", "/srv/pvc-1")
PACK_BYTES = 16 * 1024**2


class Bucket(MemoryBucket):
    """Lists the packs and indexes that it has stored, and records their downloads."""

    def __init__(self):
        super().__init__()
        self.objects = {}
        self.reads = []
        self.now = 0.0

    async def write(self, name, chunks, size):
        await super().write(name, chunks, size)
        if not name.endswith(RECORD_NAME):
            self.objects[name] = StoredObject(name, len(self.files[name]), self.now)

    async def delete(self, name):
        await super().delete(name)
        self.objects.pop(name, None)

    def add(self, kind, content, modified_at):
        digest = hashlib.sha256(content).hexdigest()
        name = f"{PATH}/data/{digest[:2]}/{digest}" if kind == "data" else f"{PATH}/{kind}/{digest}"
        self.files[name] = content
        self.objects[name] = StoredObject(name, len(content), modified_at)
        return name

    def locate(self, name):
        return name

    def read(self, name):
        if name in self.objects:
            self.reads.append(name)
        return super().read(name)

    async def iter_objects(self, prefix):
        for name, item in self.objects.items():
            if name.startswith(prefix):
                yield item


class Fleet:
    """Replaces `ClusterAccess`. Its restic selects the packs of a slice as the real one does."""

    def __init__(self):
        self.now = 20_000.0 * DAY
        self.deps = Mock(clock=Mock(now=lambda: self.now, random_bytes=bytes))
        self.storage = Bucket()
        self.bucket = Mock(files=self.storage, objects=self.storage, unencrypted=self.storage, key=Mock(secret=b"key"))
        self.grants = {}
        self.prefixes = []
        self.metadata_bytes = 1024**2
        self.checks = []
        self.downloads = []
        self.read_prefixes = set()
        self.uploads = []

    def require_node(self, name):
        return Mock(id=name)

    async def run_step(self, node, volume, seconds, run_restic, **fields):
        if run_restic.args[0] == "backup":
            return await self._upload(self.grants[node, run_restic.grant])
        selected = []
        if subset := run_restic.args[-1].partition("--read-data-subset=")[2]:
            number, count = map(int, subset.split("/"))
            selected = [prefix for prefix in self.prefixes if prefix % count == number - 1]
        size = self.metadata_bytes + len(selected) * PACK_BYTES
        self.grants[node, run_restic.grant].downloaded_bytes = size
        self.checks.append(subset)
        self.downloads.append((self.now, size))
        self.read_prefixes.update(selected)
        return VolumeResult()

    async def _upload(self, grant):
        for kind, content in self.uploads:
            name = hashlib.sha256(content).hexdigest()
            head = f"POST /{kind}/{name} HTTP/1.1\r\nHost: test\r\nContent-Length: {len(content)}\r\n\r\n"
            await RestConnection(grant, AsyncMock(side_effect=[head.encode() + content, b""]), AsyncMock()).serve()
        return VolumeResult(output=json.dumps({"snapshot_id": grant.snapshots[0], "total_bytes_processed": 1}))

    def open_repository(self):
        """Return new objects, as after a restart of the controller."""
        return repository.ResticRepository(self, VolumeCatalog(self.bucket), PATH, self.grants, lambda count: None)

    async def back_up(self, content, is_final=True):
        """Upload a pack, an index and a snapshot, and return their names by kind."""
        self.storage.now += 1
        self.uploads = [(kind, content) for kind in ("data", "index", "snapshots")]
        before = set(self.storage.objects)
        restic = self.open_repository()
        if is_final:
            await restic.back_up_copy("lab-1", VOLUME, "", None)
        else:
            await restic.copy_live("lab-1", VOLUME, None)
        await restic.close()
        return {name.split("/")[3]: name for name in self.storage.objects.keys() - before}

    async def verify(self, **settings):
        return await self.open_repository().verify("lab-1", VOLUME, VolumeBackupSettings(**settings))

    async def add_backup(self, content):
        """Back up and verify, apply a retention of 1, and return the contents of the remaining backups."""
        await self.back_up(content)
        record = await self.verify()
        restic = self.open_repository()
        await restic.expire(record, list_expired_backups(record.backups, VolumeBackupSettings(retention=1)))
        record = await restic.catalog.read(PATH)
        return [self.storage.files[f"{PATH}/snapshots/{backup.id}"] for backup in record.backups]

    async def run(self, days, **settings):
        end = self.now + days * DAY
        while self.now < end:
            await self.verify(**settings)
            self.now += VolumeBackupSettings(**settings).interval_seconds

    def compute_percent(self, start=0, days=100_000):
        total = sum(size for time, size in self.downloads if start <= time < start + days * DAY)
        return 100 * total / (len(self.prefixes) * PACK_BYTES)


@pytest.fixture
async def fleet():
    fleet = Fleet()
    await VolumeCatalog(fleet.bucket).write(VolumeRepository(PATH, VOLUME))
    return fleet


@pytest.fixture
def large(fleet, monkeypatch):
    """A repository of 100 GiB without new files."""

    async def read_new_files(*_):
        return Listing(len(fleet.prefixes) * PACK_BYTES, 0.0, set(fleet.prefixes)), False

    fleet.prefixes = random.Random(0).randbytes(6400)
    fleet.metadata_bytes = 200 * 1024**2
    monkeypatch.setattr(repository, "read_new_files", read_new_files)
    return fleet


@pytest.mark.parametrize("interval", ["6h", "24h", "7d"])
async def test_default_reads_a_quarter_per_month_at_most_and_everything_in_28_weeks(large, interval):
    await large.run(28 * 7, interval=interval)
    assert max(large.compute_percent(time, 31) for time, _ in large.downloads) <= 25
    assert large.read_prefixes == set(large.prefixes)


@pytest.mark.parametrize(("interval", "percent"), [("24h", 1), ("24h", 30), ("24h", 100), ("28d", 4), ("14d", 30)])
async def test_average_download_is_the_weekly_share(large, interval, percent):
    await large.run(40 * 7, interval=interval, weeklyVerifyPercent=percent)
    assert large.compute_percent() / 40 == pytest.approx(percent, rel=0.1)


async def test_metadata_counts_toward_the_share(large):
    large.metadata_bytes = 2 * 1024**3
    await large.run(40 * 7, interval="24h")
    assert large.compute_percent() / 40 == pytest.approx(4, rel=0.05)


async def test_empty_slices_are_skipped(large):
    large.prefixes = [3, 200, 45]
    large.metadata_bytes = 0
    for _ in range(4):
        await large.verify()
        large.now += 365 * DAY
    assert large.checks == ["1/25", "4/25", "21/25", "1/25"]


async def test_pause_causes_no_burst(large):
    await large.verify()
    large.now += 365 * DAY
    await large.run(3, interval="1h")
    assert large.checks == ["1/25", "2/25"]


async def test_repository_that_shrinks_does_not_wait_longer_for_its_next_slice(large):
    await large.verify()
    large.prefixes = large.prefixes[:64]
    await large.run(14)
    assert len(large.checks) > 1


async def test_clock_that_was_far_ahead_does_not_stop_the_checks(large):
    await large.verify()
    large.now -= 365 * DAY
    await large.run(3)
    assert large.checks == ["1/25", "2/25"]


async def test_new_share_applies_at_once(large):
    await large.verify(weeklyVerifyPercent=1)
    large.now += DAY
    await large.verify(weeklyVerifyPercent=50)
    assert large.checks == ["1/100", "1/2"]


async def test_record_of_version_0_4_0_starts_the_cycle(fleet):
    record = '{"path":"p","volume":{"claim":"a/b","name":"c","node":"d","path":"e"},"read_until":5.0}'
    fleet.storage.files[f"{PATH}/{RECORD_NAME}"] = record.replace('"p"', f'"{PATH}"').encode()
    fleet.storage.add("data", b"old", 1.0)
    await fleet.verify()
    assert len(fleet.checks) == 1
    assert fleet.storage.reads == []


async def test_new_files_are_read_once_and_need_no_restic_check(fleet):
    names = [*(await fleet.back_up(b"first")).values()]
    await fleet.verify()
    names += (await fleet.back_up(b"preliminary", is_final=False)).values()
    names += (await fleet.back_up(b"second")).values()
    await fleet.verify()
    await fleet.verify()
    assert sorted(fleet.storage.reads) == sorted(names)
    assert len(fleet.checks) == 1


@pytest.mark.parametrize("is_final", [True, False])
@pytest.mark.parametrize("kinds", [["data"], ["index"], ["data", "index"]])
async def test_upload_that_is_lost_before_its_verification_causes_a_check(fleet, kinds, is_final):
    await fleet.verify()
    names = await fleet.back_up(b"lost", is_final)
    for kind in kinds:
        await fleet.storage.delete(names[kind])
    await fleet.verify()
    assert fleet.checks[1:] == [""]


@pytest.mark.parametrize("loss", ["none", "repacked file", "old file during the check"])
async def test_only_a_loss_causes_a_check_after_a_prune(fleet, monkeypatch, loss):
    async def run_restic(grant, command, *arguments, **options):
        if command == "prune":
            grant.draft.hidden.add(replaced["data"])
            grant.draft.created.add(fleet.storage.add("data", b"repacked", 10.0))
            repacked.extend(grant.draft.created)
        if command == "check" and loss == "old file during the check":
            await fleet.storage.delete(kept["data"])

    repacked = []
    kept = await fleet.back_up(b"kept")
    replaced = await fleet.back_up(b"replaced")
    catalog = VolumeCatalog(fleet.bucket)
    await catalog.write(replace(await fleet.verify(), needs_prune=True))
    monkeypatch.setattr(prune, "run_restic", run_restic)
    await cleanup.clean_repository(catalog, PATH)
    if loss == "repacked file":
        await fleet.storage.delete(repacked[0])
    await fleet.verify()
    assert fleet.checks[1:] == ([] if loss == "none" else [""])


async def test_file_from_the_second_of_the_last_verification_is_read(fleet):
    fleet.storage.add("data", b"first", 1.0)
    await fleet.verify()
    name = fleet.storage.add("data", b"second", 1.0)
    await fleet.verify()
    assert name in fleet.storage.reads


@pytest.mark.parametrize("kind", ["data", "index"])
async def test_lost_file_causes_a_check_without_data(fleet, kind):
    name = fleet.storage.add(kind, b"content", 1.0)
    before = await fleet.verify()
    del fleet.storage.objects[name]
    assert (await fleet.verify()).last_check == before.last_check
    assert fleet.checks[1:] == [""]


@pytest.mark.parametrize("kind", ["data", "index", "snapshots"])
async def test_damaged_new_file_fails_the_verification(fleet, kind):
    record = await fleet.verify()
    name = fleet.storage.add(kind, b"content", 1.0)
    fleet.storage.files[name] = b"damaged"
    backup = VolumeBackup(name.rpartition("/")[2], 0.0, BackupMethod.IDLE)
    await VolumeCatalog(fleet.bucket).write(replace(record, backups=(backup,)))
    with pytest.raises(Refused) as caught:
        await fleet.verify()
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED


async def test_newest_checked_backup_stays_until_a_check_covers_a_newer_one(fleet):
    assert await fleet.add_backup(b"1") == [b"1"]
    assert await fleet.add_backup(b"2") == [b"2", b"1"]
    await fleet.verify()
    assert await fleet.add_backup(b"3") == [b"3", b"1"]
    assert len(fleet.checks) == 1
    fleet.now += 14 * DAY
    assert await fleet.add_backup(b"4") == [b"4"]


@pytest.mark.parametrize("passes", [True, False])
async def test_check_of_a_prune_covers_the_backups_only_if_it_passes(fleet, monkeypatch, passes):
    async def run_restic(grant, command, *arguments, **options):
        if command == "check" and not passes:
            raise Refused("The repository contains errors.")

    monkeypatch.setattr(prune, "run_restic", run_restic)
    await fleet.add_backup(b"1")
    await fleet.add_backup(b"2")
    with suppress(Refused):
        await cleanup.clean_repository(VolumeCatalog(fleet.bucket), PATH)
    assert await fleet.add_backup(b"3") == [b"3", b"2" if passes else b"1"]


async def test_failed_prune_causes_a_check(fleet):
    record = await fleet.verify()
    await VolumeCatalog(fleet.bucket).write(replace(record, needs_prune=True, cleanup_error="A blob is missing."))
    await fleet.verify()
    assert fleet.checks[1:] == [""]
