"""Volume backups with real restic and a bucket that drops out or loses data."""

import asyncio
import os
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import count, cycle
from pathlib import Path
from unittest.mock import patch

import pytest
import pytest_asyncio

from fairlead_controller.backups.objects import outages
from fairlead_controller.backups.objects.outages import Patience, use_patience
from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.model.backups.volumes import LostFiles
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_controller.volumes.repositories.damage import choose_repository
from fairlead_testing.faulty_link import FaultyLink
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.reasons import Reason

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="module")]

MIB = 1024**2


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bench():
    async with run_data_path() as running:
        yield running


@pytest.fixture
def link(bench):
    return FaultyLink(bench.s3.endpoint)


@pytest_asyncio.fixture(loop_scope="module")
async def repository(bench, link):
    bucket = bench.storages.build_bucket(replace(bench.s3.settings, endpoint=f"http://{await link.open()}"), 1)
    with closing(bucket.s3), patch.object(outages, "FIRST_DELAY_SECONDS", 0):
        yield replace(bench.open_repository("faulty"), catalog=VolumeCatalog(bucket))
    await link.close()


async def back_up(repository, volume):
    await repository.prepare(NODE, volume)
    return await repository.back_up_copy(NODE, volume, "", None)


def write_file(volume, name, content):
    Path(volume.path, name).write_bytes(content)


def read_tree(directory):
    return {path.name: hash(path.read_bytes()) for path in Path(directory).iterdir()}


async def test_every_step_survives_lost_responses_and_broken_downloads(bench, repository, link):
    volume = bench.create_volume()
    write_file(volume, "file", os.urandom(10 * MIB))  # a multipart upload
    heads = cycle((True, False))
    chunks = count(1)
    link.should_drop = lambda chunk: next(heads) if chunk.startswith(b"HTTP/1.1 2") else next(chunks) % 100 == 0
    waits = []

    with use_patience(Patience(900, waits.append)):
        backup = await back_up(repository, volume)
        record = await repository.verify(NODE, volume)
        copy = await bench.restore(repository, volume, backup)

    assert read_tree(copy) == read_tree(volume.path)
    assert record.backups[0].verified_at
    assert waits[0]
    assert not waits[-1]

    limit = link.downloaded_bytes + MIB
    link.should_drop = lambda _: link.downloaded_bytes > limit
    await repository.catalog.write(record := replace(record, read_until=0))
    with use_patience(Patience(0)), pytest.raises(Refused) as caught:
        await repository.verify(NODE, volume)
    assert caught.value.reason == Reason.STORAGE_FAILED
    assert await bench.catalog.read(repository.path) == record


async def test_interrupted_restore_resumes_inside_a_sparse_file(bench, repository, link):
    volume = bench.create_volume()
    write_file(volume, "file", bytes(32 * MIB) + os.urandom(64 * MIB))
    backup = await back_up(repository, volume)
    staged = Path(get_copy_path(volume.path, "staged"), "file")

    def measure_staged():
        return staged.stat().st_blocks * 512 if staged.exists() else 0

    limit = link.downloaded_bytes + 60 * MIB
    link.should_drop = lambda _: link.downloaded_bytes > limit
    with use_patience(Patience(900)), patch.object(outages, "FIRST_DELAY_SECONDS", 900):
        restore = asyncio.create_task(bench.restore(repository, volume, backup))
        while not restore.done() and (link.downloaded_bytes <= limit or measure_staged() < 15 * MIB):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert restore.cancel()  # as in a restart
        await asyncio.wait([restore])
    finished_bytes = measure_staged()
    link.should_drop = lambda _: False
    link.downloaded_bytes = 0

    copy = await bench.restore(repository, volume, backup)

    assert read_tree(copy) == read_tree(volume.path)
    assert link.downloaded_bytes < 64 * MIB - finished_bytes + 9 * MIB  # a partly written chunk has up to 8 MiB
    assert measure_staged() < 66 * MIB


async def add_pack(repository, volume):
    """Back up a volume, and return the backup and the pack with its new data."""
    list_packs = partial(repository.catalog.bucket.s3.iter_objects, f"{repository.path}/data/")
    old = {item.name async for item in list_packs()}
    backup = await back_up(repository, volume)
    return backup, max([(item.size, item.name) async for item in list_packs() if item.name not in old])[1]


async def test_damaged_packs_cost_only_their_files(bench):
    repository = bench.open_repository("damaged")
    s3 = bench.catalog.bucket.s3
    volume = bench.create_volume()
    write_file(volume, "intact", b"rows")
    write_file(volume, "partly", start := os.urandom(9 * MIB))
    await back_up(repository, volume)
    write_file(volume, "partly", start + os.urandom(MIB))
    _, modified = await add_pack(repository, volume)
    write_file(volume, "short", os.urandom(MIB))
    _, truncated = await add_pack(repository, volume)
    for name in ("a\n*\udcff", *map(str, range(30))):  # more errors than the agent's log excerpt has lines
        write_file(volume, name, os.urandom(1000))
    os.link(f"{volume.path}/partly", f"{volume.path}/second-name")
    os.link(f"{volume.path}/0", f"{volume.path}/zero")
    backup, missing = await add_pack(repository, volume)
    await write_bytes(s3, modified, (await read_bytes(s3, modified))[::-1])
    await write_bytes(s3, truncated, b"short")
    await s3.delete(missing)

    with pytest.raises(Refused) as caught:
        await bench.restore(repository, volume, backup)
    lost = await repository.restore(NODE, volume, "staged", backup, skips_damaged=True)

    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED
    assert all(pack in caught.value.message for pack in (modified, truncated, missing))
    assert read_tree(get_copy_path(volume.path, "staged")) == {"intact": hash(b"rows")}
    assert lost == LostFiles(35, (*sorted(map(str, range(30))), "a\n*\ufffd", "partly", "second-name", "short", "zero"))
    record = await bench.catalog.read(repository.path)
    assert [item.is_damaged for item in record.backups[:2]] == [True, False]
    assert choose_repository(record.path, [record]) != record.path
