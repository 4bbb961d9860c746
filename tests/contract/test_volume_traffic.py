"""What verifications and prunes download, with real restic and S3."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
import pytest_asyncio

from fairlead_agent.volumes import restic
from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_checks import WEEK_SECONDS
from fairlead_controller.volumes.expiry.cleanup import clean_repository
from fairlead_controller.volumes.repositories import prune_cache
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_testing.volume_traffic import measure_daily_percentages, write_file
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(600), pytest.mark.asyncio(loop_scope="module")]

MIB = 1024**2
DIRECTORIES = 200


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bench():
    async with run_data_path() as running:
        yield running


@pytest.fixture
def downloads(bench, monkeypatch):
    """The names of the objects that are requested from the bucket."""
    names = []
    open_range = bench.catalog.bucket.s3.open_range

    async def record_download(name, byte_range=""):
        names.append(name)
        return await open_range(name, byte_range)

    monkeypatch.setattr(bench.catalog.bucket.s3, "open_range", record_download)
    return names


async def create_verified_backup(bench, name):
    """Return a volume, its repository, and the name of the pack with its only file."""
    volume = bench.create_volume()
    write_file(volume, "file", os.urandom(MIB))
    repository = bench.open_repository(name)
    await bench.back_up(repository, volume, 15)
    await repository.verify(NODE, volume)
    [pack] = [item.name async for item in bench.catalog.bucket.s3.iter_objects(repository.path) if item.size > MIB]
    return volume, repository, pack


async def test_month_of_daily_backups_stays_within_the_allowance(bench, monkeypatch):
    monkeypatch.setattr(restic, "_ENVIRONMENT", (*restic._ENVIRONMENT, "RESTIC_PACK_SIZE=4"))
    percentages = await measure_daily_percentages(bench, 256)
    print(f"{sum(percentages):.1f}% in a month, at most {max(percentages):.1f}% on one day")
    # The next month pays for the last slice, whose size is random.
    assert sum(percentages) - max(percentages) < 19
    assert max(percentages) > 1


async def test_lost_pack_is_noticed_before_a_slice_is_due(bench):
    volume, repository, pack = await create_verified_backup(bench, "lost")
    record = await bench.catalog.read(repository.path)
    await bench.catalog.write(replace(record, last_check=replace(record.last_check, downloaded_bytes=MIB)))
    await bench.catalog.bucket.s3.delete(pack)
    with pytest.raises(Refused) as caught:
        await repository.verify(NODE, volume)
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED


async def test_slices_find_damage_that_the_listing_does_not_show(bench, monkeypatch):
    volume, repository, pack = await create_verified_backup(bench, "rotten")
    s3 = bench.catalog.bucket.s3
    listing = [item async for item in s3.iter_objects(repository.path)]

    async def iter_original_objects(prefix):
        for item in listing:
            if item.name.startswith(prefix):
                yield item

    await write_bytes(s3, pack, bytes(64) + (await read_bytes(s3, pack))[64:])
    monkeypatch.setattr(s3, "iter_objects", iter_original_objects)
    monkeypatch.setattr(bench.deps, "ahead", 4 * WEEK_SECONDS)
    with pytest.raises(Refused) as caught:
        await repository.verify(NODE, volume, VolumeBackupSettings(interval="28d"))
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED


@pytest.mark.parametrize("fits", [True, False])
async def test_prune_requests_each_directory_only_if_its_cache_is_full(bench, downloads, monkeypatch, fits):
    if not fits:
        monkeypatch.setattr(prune_cache, "MAX_CACHE_BYTES", 20_000)
    volume = bench.create_volume()
    for number in range(DIRECTORIES):
        (directory := Path(volume.path, str(number))).mkdir()
        (directory / "file").write_text(str(number))
    write_file(volume, "changed", os.urandom(MIB))
    repository = bench.open_repository(f"cached-{fits}")
    expired = await bench.back_up(repository, volume, 15)
    write_file(volume, "changed", b"kept")
    backup = await bench.back_up(repository, volume, 15)
    record = await repository.verify(NODE, volume)
    await repository.expire(record, [item for item in record.backups if item.id == expired.id])

    downloads.clear()
    await clean_repository(bench.catalog, repository.path)

    print(f"{len(downloads)} requests")
    assert (len(downloads) < DIRECTORIES / 4) == fits
    assert sum([item.size async for item in bench.catalog.bucket.s3.iter_objects(f"{repository.path}/")]) < MIB
    assert (await bench.restore(repository, volume, backup) / "changed").read_text() == "kept"

    record = await bench.catalog.read(repository.path)
    await bench.catalog.write(replace(record, last_check=replace(record.last_check, downloaded_bytes=MIB)))
    downloads.clear()
    await repository.verify(NODE, volume)
    assert f"{repository.path}/config" not in downloads  # the prune causes no further restic check
