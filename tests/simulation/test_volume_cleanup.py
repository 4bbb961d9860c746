"""When the controller cleans a repository. The contract tests cover the prune itself."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.deletion import RepositoryDeleter
from fairlead_controller.volumes.expiry import cleanup
from fairlead_controller.volumes.manager import ROUND_SECONDS
from fairlead_controller.volumes.repositories import garbage
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.volumes.restic import FakeRestic
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Refused

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate(tmp_path):
    return lambda test: run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1, False), test, tmp_path)


@pytest.fixture
def prune(monkeypatch):
    monkeypatch.setattr(cleanup, "prune_repository", mock := AsyncMock(return_value=None))
    return mock


async def hang(*_):
    await asyncio.Event().wait()


async def read_record(user):
    return await (await user.manager.require_catalog()).read(user.operations[-1].repository)


async def back_up(user, **changes):
    """Create a backup, and then change its repository's record."""
    await user.start_volume_backup()
    assert not (await user.finish_volume()).error
    await (await user.manager.require_catalog()).write(replace(await read_record(user), **changes))


@pytest.mark.parametrize("action", ["backup", "move"])
def test_uploads_stay_during_an_operation_and_are_deleted_after_its_cancellation_and_a_crash(
    simulate, prune, monkeypatch, action
):
    async def upload_and_hang(*arguments, run=FakeRestic.run):
        await run(*arguments)
        await asyncio.Event().wait()

    async def test(user):
        await back_up(user)
        controller = user.fleet.controller
        directory = f"{user.operations[-1].repository}/snapshots"
        controller.bucket.s3.files[f"{directory}/from-plain-restic"] = b"rows"
        before = await controller.bucket.s3.list_names(directory)
        monkeypatch.setattr(FakeRestic, "run", upload_and_hang)
        await getattr(user, f"start_volume_{action}")()
        await asyncio.sleep(ROUND_SECONDS + 1)
        assert await controller.bucket.s3.list_names(directory) != before
        assert not prune.called

        await user.cancel_volume()
        controller.kill()
        await asyncio.sleep(0.5)
        controller.start()
        await user.wait_until(lambda: prune.called, "the prune")
        assert await controller.bucket.s3.list_names(directory) == before

    simulate(test)


def test_successful_backups_are_pruned_only_after_large_preliminary_passes(simulate, monkeypatch):
    monkeypatch.setattr(ClusterAccess, "supports_copies", lambda *_: False)  # only then do these passes upload data

    async def test(user):
        await back_up(user)
        await back_up(user)
        assert not (await read_record(user)).needs_cleanup
        monkeypatch.setattr(garbage, "MAX_PRELIMINARY_BYTES", 0)
        await back_up(user)
        assert (await read_record(user)).needs_cleanup

    simulate(test)


@pytest.mark.parametrize("kind", ["damaged", "other lineage"])
def test_damaged_or_foreign_repository_is_not_cleaned(simulate, prune, kind):
    async def test(user):
        await back_up(user)
        changes = {"is_suspect": True} if kind == "damaged" else {"path": f"{user.operations[-1].repository}_0a1b2c3d"}
        await back_up(user, needs_prune=True, **changes)
        await asyncio.sleep(ROUND_SECONDS + 1)
        assert not prune.called

    simulate(test)


def test_restore_interrupts_a_prune_and_a_failed_prune_is_recorded_and_retried(simulate, prune, monkeypatch):
    async def test(user):
        prune.side_effect = hang
        await back_up(user, needs_prune=True)
        await user.wait_until(lambda: prune.called, "the prune")
        prune.side_effect = [Refused("No restic."), None]
        await user.start_volume_restore()
        assert not (await user.finish_volume()).error

        await user.wait_until(lambda: prune.call_count == 2, "the failure")
        assert (await read_record(user)).cleanup_error
        await user.wait_until(lambda: prune.call_count == 3, "the retry")
        record = await read_record(user)
        assert (record.needs_cleanup, record.cleanup_error) == (False, "")

    monkeypatch.setattr(cleanup, "FIRST_RETRY_SECONDS", 1.0)
    simulate(test)


def test_deletion_interrupts_a_prune(simulate, prune):
    async def test(user):
        prune.side_effect = hang
        await back_up(user, needs_prune=True)
        await user.wait_until(lambda: prune.called, "the prune")
        record = await read_record(user)
        catalog = await user.manager.require_catalog()
        store = user.fleet.controller.subsystems.deps.store
        async with asyncio.timeout(ROUND_SECONDS):
            await RepositoryDeleter(store, user.manager, catalog.bucket, record.cluster).delete(record)
        assert not catalog.list_all_cached()

    simulate(test)
