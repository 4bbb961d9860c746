"""The life of a backup's local copy, and its effect on the rest of the agent."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import BackupCopyStep, RunRestic, VolumeCommand
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.volumes import backup_copies
from fairlead_agent.volumes.commands import CACHE_DIRECTORY, VolumeCommands
from fairlead_agent.volumes.freezer import RECORDS_DIRECTORY, PodFreezer
from fairlead_wire.protocol.volumes import BACKUP_COPY

NAME = f"pvc-{'0' * 36}_shop_data"


def start_agent(root):
    agent = VolumeCommands(HostPaths(str(root)), AsyncMock(), Mock(), Mock(), Mock(find_check_refusal=str), AsyncMock())
    agent.backup_copies.sync = AsyncMock()
    return agent


async def run_step(agent, **fields):
    return await asyncio.wait_for(agent.execute(VolumeCommand(path=f"/volumes/{NAME}", **fields), Mock()), 10)


async def send(agent, **fields):
    return (await run_step(agent, copy=BACKUP_COPY, backup_copy=BackupCopyStep(**fields))).backup_copy


@pytest.fixture
async def agent(tmp_path, monkeypatch):
    """An agent with a complete copy."""
    monkeypatch.setattr("fairlead_agent.volumes.commands.compute_usable_bytes", lambda *_: 2**30)
    monkeypatch.setattr(backup_copies, "GUARD_SECONDS", 0.001)
    (tmp_path / "volumes" / NAME).mkdir(parents=True)
    (tmp_path / "volumes" / NAME / "file").write_text("rows")
    agent = start_agent(tmp_path)
    await send(agent, start_from="")
    assert not (await send(agent, capture=True)).failure
    yield agent
    await run_step(agent, copy=BACKUP_COPY, discard=True)


async def test_copy_that_lost_a_file_is_reported_while_restic_runs(agent, tmp_path):
    async def upload(*_):
        assert not (await send(agent)).failure
        (tmp_path / f"volumes/.fairlead/{NAME}.backup/file").unlink()
        assert (await send(agent)).failure

    agent.restic.run = upload
    await run_step(agent, copy=BACKUP_COPY, run_restic=RunRestic(args=["backup"]))


async def test_copy_is_not_idle_during_an_upload_of_the_volume_itself(agent):
    async def upload(*_):
        assert agent.backup_copies._running_commands

    agent.restic.run = upload
    await run_step(agent, run_restic=RunRestic(args=["backup"]))


async def test_abandoned_copy_frees_its_disk_space_and_memory(agent, tmp_path, monkeypatch):
    monkeypatch.setattr(backup_copies, "MAX_IDLE_SECONDS", 0)
    [copy] = agent.backup_copies._copies.values()
    await asyncio.wait_for(copy.guard, 10)
    assert not list(tmp_path.glob("volumes/.fairlead/*"))
    assert not copy.tree._copied


async def test_copy_is_deleted_if_its_free_space_is_unknown(agent, tmp_path):
    [copy] = agent.backup_copies._copies.values()
    copy.measure_space = Mock(side_effect=OSError)
    await asyncio.wait_for(copy.guard, 10)
    assert not list(tmp_path.glob("volumes/.fairlead/*"))


async def test_pass_leaves_the_default_threads_free(agent, monkeypatch):
    threads = ThreadPoolExecutor(1)
    asyncio.get_running_loop().set_default_executor(threads)
    monkeypatch.setattr(backup_copies.TreeCopy, "update", lambda *_: threads.submit(int).result(5))
    assert not (await send(agent, update=True)).failure


async def test_agent_starts_before_a_leftover_is_deleted(agent, tmp_path, monkeypatch):
    has_started = threading.Event()

    def remove_slowly(path, remove=backup_copies.remove_own_tree):
        assert has_started.wait(5)
        return remove(path)

    with monkeypatch.context() as patch:
        patch.setattr(backup_copies, "remove_own_tree", remove_slowly)
        restarted = start_agent(tmp_path)
        await restarted.remove_leftovers()
        has_started.set()
        await run_step(restarted, copy=BACKUP_COPY, discard=True)
    assert not list(tmp_path.glob("volumes/.fairlead/*"))


async def test_a_failed_thaw_does_not_keep_other_leftovers(tmp_path):
    agent = start_agent(tmp_path)
    agent.freezer = PodFreezer(agent.paths, Mock())
    records, cache = agent.paths.resolve(RECORDS_DIRECTORY), agent.paths.resolve(CACHE_DIRECTORY)
    cache.mkdir(parents=True)
    records.mkdir(parents=True)
    (records / "unreadable").mkdir()
    (records / "readable").touch()
    await agent.remove_leftovers()
    assert ([record.name for record in records.iterdir()], cache.exists()) == (["unreadable"], False)
