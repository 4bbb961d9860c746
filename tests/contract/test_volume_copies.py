"""Backups through local copies, and moves, with real restic, cgroups and file systems."""

import asyncio
import mmap
import os
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio

from fairlead_agent.volumes import backup_copies, commands
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.volumes.capture.backup import back_up_group
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.consistency import Freeze
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_testing.file_trees import change_tree, describe_tree
from fairlead_testing.small_disk import mount_file_system
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_wire.protocol.volumes import BACKUP_COPY, get_copy_path

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="module")]

COUNTER = """
import itertools, os, time
files = [os.open(path + "/counter", os.O_WRONLY | os.O_CREAT) for path in {}]
print()
for number in itertools.count():
    for file in files:
        os.pwrite(file, b"%d" % number, 0)
    time.sleep(0.001)
"""
CHURN = """
import os, shutil
print()
while True:
    for number in range(200):
        os.makedirs(f"temporary/{number}")
        open(f"temporary/{number}/file", "w").close()
    shutil.rmtree("temporary")
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bench():
    async with run_data_path() as running:
        yield running


@pytest.fixture
def repository(bench):
    return bench.open_repository("shop_data")


@pytest.fixture
def final_passes(monkeypatch):
    """Collect the copy and the number of unread files of each final pass. Files settle at once."""
    passes = []
    run_pass = ResticRepository.run_pass

    async def run_and_record(repository, node, volume, parent, options):
        snapshot = await run_pass(repository, node, volume, parent, options)
        if options.is_final:
            passes.append((options.copy, snapshot.unmodified_files))
        return snapshot

    monkeypatch.setattr(ResticRepository, "run_pass", run_and_record)
    monkeypatch.setattr(backup_copies, "SETTLE_SECONDS", 0)
    return passes


def run_around_freeze(monkeypatch, before, after):
    async def start(freeze, original=Freeze.start):
        before()
        await original(freeze)

    async def finish(freeze, original=Freeze.finish):
        await original(freeze)
        after()

    monkeypatch.setattr(Freeze, "start", start)
    monkeypatch.setattr(Freeze, "finish", finish)


@pytest.mark.parametrize("seed", [0])
async def test_incremental_backup_has_a_random_tree_as_it_was_frozen(
    bench, repository, final_passes, monkeypatch, seed
):
    random = Random(seed)
    frozen = []

    def resume():
        frozen.append(describe_tree(directory))
        change_tree(directory, random, 10)

    run_around_freeze(monkeypatch, lambda: change_tree(directory, random, 10), resume)
    with mount_file_system(bench.root / f"disk-{seed}", ("xfs", "ext4")[seed % 2], 2048) as disk:
        volume = bench.create_volume(disk)
        change_tree(directory := Path(volume.path), random, 200)
        with bench.run_pod(volume):
            await bench.back_up(repository, volume, 60)
            backup = await bench.back_up(repository, volume, 60)
        await repository.close()
        assert describe_tree(await bench.restore(repository, volume, backup)) == frozen[-1]
        assert not list(disk.glob(f".fairlead/*.{BACKUP_COPY}"))
    assert [copy for copy, _ in final_passes] == [BACKUP_COPY] * 2


@pytest.mark.parametrize("seed", [0])
async def test_move_keeps_a_random_tree(bench, repository, seed):
    random = Random(seed)
    volume = bench.create_volume()
    change_tree(directory := Path(volume.path), random, 120)
    operation = VolumeOperation("1", "prod", VolumeAction.MOVE, VolumePhase.STAGE, volume, NODE, source=volume)
    operation = await PhaseRunner(bench, operation, lambda: nullcontext(repository)).run()
    change_tree(directory, random, 60)
    expected = describe_tree(directory)
    await bench.run_step(NODE, volume, rename_to=operation.previous_copy)
    await PhaseRunner(bench, replace(operation, phase=VolumePhase.COPY_CHANGES), lambda: nullcontext(repository)).run()
    assert describe_tree(Path(get_copy_path(volume.path, operation.incoming_copy))) == expected


@pytest.mark.parametrize("seed", range(1, 12))
async def test_more_random_trees(bench, repository, final_passes, monkeypatch, seed):
    await test_incremental_backup_has_a_random_tree_as_it_was_frozen(bench, repository, final_passes, monkeypatch, seed)
    await test_move_keeps_a_random_tree(bench, repository, seed)


async def test_unchanged_file_is_not_read_and_hidden_writes_are_found(bench, repository, final_passes, monkeypatch):
    volume = bench.create_volume()
    directory = Path(volume.path)
    for name in ("static", "mapped", "backdated"):
        (directory / name).write_bytes(bytes(100_000))
        os.utime(directory / name, (1e9, 1e9))
    with (directory / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory, bench.run_pod(volume):

        def increment():
            memory[0] += 1

        with monkeypatch.context() as patch:
            run_around_freeze(patch, increment, increment)  # the second write finds the page dirty
            await bench.back_up(repository, volume, 60)
        (directory / "backdated").write_bytes(os.urandom(100_000))
        os.utime(directory / "backdated", (1e9, 1e9))
        backup = await bench.back_up(repository, volume, 60)
    assert final_passes[-1] == (BACKUP_COPY, 1)
    assert describe_tree(await bench.restore(repository, volume, backup)) == describe_tree(directory)


@pytest.mark.parametrize("lost", ["parent", "base"])
async def test_placeholder_never_becomes_a_backup(bench, repository, final_passes, monkeypatch, lost):
    volume = bench.create_volume()
    (Path(volume.path) / "static").write_bytes(os.urandom(100_000))
    run_pass = repository.run_pass

    async def lose_parent(node, volume, parent, options):
        is_lost = options.copy and options.is_final == (lost == "base")
        return await run_pass(node, volume, None if is_lost else parent, options)

    with bench.run_pod(volume):
        await bench.back_up(repository, volume, 60)
        monkeypatch.setattr(repository, "run_pass", lose_parent)
        backup = await bench.back_up(repository, volume, 60)
    assert describe_tree(await bench.restore(repository, volume, backup)) == describe_tree(Path(volume.path))


@pytest.mark.parametrize("damage", [Path.unlink, Path.touch])
async def test_damaged_copy_leaves_no_final_snapshot(bench, repository, final_passes, monkeypatch, damage):
    volume = bench.create_volume()
    (Path(volume.path) / "static").write_bytes(os.urandom(100_000))
    placeholder = Path(get_copy_path(volume.path, BACKUP_COPY), "static")
    monkeypatch.setattr(
        "fairlead_controller.volumes.capture.backup.upload_frozen", AsyncMock(side_effect=InterruptedError)
    )
    with bench.run_pod(volume):
        await bench.back_up(repository, volume, 60)
        existing = await repository._list_snapshots()
        run_around_freeze(monkeypatch, lambda: None, lambda: damage(placeholder))
        with pytest.raises(InterruptedError):
            await bench.back_up(repository, volume, 60)
    assert len(await repository._list_snapshots()) == len(existing) + 1  # the preliminary base


async def test_shared_volume_with_a_slow_copy_is_uploaded_frozen(bench, repository, final_passes, monkeypatch):
    monkeypatch.setattr(
        "fairlead_controller.volumes.capture.local_copy._copy_while_running", AsyncMock(return_value=1000)
    )
    volume = replace(bench.create_volume(), node="")
    with bench.run_pod(volume):
        await bench.back_up(repository, volume, 60)
    assert final_passes == [("", 0)]


async def test_only_the_changing_files_need_space(bench, repository, final_passes, monkeypatch):
    monkeypatch.setattr(commands, "compute_usable_bytes", lambda *_: 500_000)
    monkeypatch.setattr(backup_copies, "has_reflinks", lambda _: False)
    volume = bench.create_volume()
    (Path(volume.path) / "static").write_bytes(content := os.urandom(1_000_000))
    await asyncio.sleep(2)  # the age below which a file counts as changing
    with bench.run_pod(volume, COUNTER.format([volume.path])):
        backup = await bench.back_up(repository, volume, 60)
    assert final_passes == [(BACKUP_COPY, 1)]
    assert (await bench.restore(repository, volume, backup) / "static").read_bytes() == content


@pytest.mark.parametrize("disk_fills", [False, True])
async def test_claims_of_a_pod_are_from_one_instant(bench, final_passes, monkeypatch, disk_fills):
    usable_bytes = [2**30]
    monkeypatch.setattr(commands, "compute_usable_bytes", lambda *_: usable_bytes[-1])
    run_around_freeze(monkeypatch, lambda: None, lambda: usable_bytes.append(-1 if disk_fills else 2**30))
    volumes = {name: bench.create_volume(claim=name) for name in ("data", "log")}
    with bench.run_pod(volumes["data"], COUNTER.format([item.path for item in volumes.values()])):
        sources = [
            await BackupSource.open(bench.open_repository(f"shop_{name}"), volumes[name], NODE) for name in volumes
        ]
        backups = await back_up_group(sources, 60)

    data, log = [
        int((await bench.restore(source.repository, source.volume, backup) / "counter").read_text())
        for source, backup in zip(sources, backups, strict=True)
    ]
    assert data - log in (0, 1)
    assert [(item.group, *item.partners) for item in backups] == [
        (backups[0].group, f"shop/{name}") for name in ("log", "data")
    ]
    assert final_passes[-1][0] == ("" if disk_fills else BACKUP_COPY)
    assert not list(bench.root.glob(f".fairlead/*.{BACKUP_COPY}"))


async def test_unfrozen_backup_tolerates_files_that_vanish(bench, repository):
    volume = replace(bench.create_volume(), mode="live")
    (Path(volume.path) / "dump").write_text("rows")
    with bench.run_pod(volume, CHURN):
        backups = [await bench.back_up(repository, volume, 60) for _ in range(3)]
    assert (await bench.restore(repository, volume, backups[-1]) / "dump").read_text() == "rows"
