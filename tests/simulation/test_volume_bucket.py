"""Volume operations while the bucket is unavailable or has lost data."""

import pytest

from fairlead.agent.v1.volumes_pb2 import VolumeResult
from fairlead_controller.backups.objects.outages import TemporaryFailure, get_patience
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.volumes.restic import FakeRestic, MemoryBucket
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate(tmp_path):
    return lambda test: run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1), test, tmp_path)


@pytest.mark.parametrize(
    ("action", "phase", "failed_phase"),
    [
        ("backup", VolumePhase.BACK_UP, None),
        ("backup", VolumePhase.VERIFY, None),
        ("move", VolumePhase.COPY_CHANGES, VolumePhase.COPY_CHANGES),
    ],
)
def test_only_stopped_pods_end_the_wait_for_a_short_outage(simulate, monkeypatch, action, phase, failed_phase):
    async def test(user):
        async def connect():
            if is_down and user.operations[-1].phase is phase:
                raise TemporaryFailure("The server is unreachable.", reason=Reason.STORAGE_FAILED)

        async def write_after_outage(*arguments, write=MemoryBucket.write):
            # The fake restic calls a grant's callbacks without the REST server, which applies the grant's patience.
            patience = get_patience() or next(iter(user.manager.grants.values())).patience
            await patience.retry(connect, lambda: None)
            await write(*arguments)

        is_down = True
        monkeypatch.setattr(MemoryBucket, "write", write_after_outage)
        await getattr(user, f"start_volume_{action}")()
        await user.reach(phase)
        await user.fleet.advance_time(30)
        await user.open_planner()  # a listing does not wait for the write
        assert user.manager.attempts[user.operations[-1].id].waits_for
        await user.fleet.advance_time(120)
        is_down = False
        assert (await user.finish_volume()).failed_phase is failed_phase

    simulate(test)


def test_damaged_backup_is_not_chosen_again_and_backups_continue(simulate, monkeypatch):
    async def test(user):
        async def miss_pack(restic, name, image, request, *arguments, run=FakeRestic.run, **options):
            if request.args[0] != "restore" or damaged.backup.id not in request.args:
                return await run(restic, name, image, request, *arguments, **options)
            [grant] = user.manager.grants.values()
            grant.reads.add_suspect("pack")
            return VolumeResult(code=1)

        await user.start_volume_backup()
        intact = await user.finish_volume()
        await user.start_volume_backup()
        damaged = await user.finish_volume()
        monkeypatch.setattr(FakeRestic, "run", miss_pack)
        monkeypatch.setattr(MemoryBucket, "locate", str, raising=False)
        user.fleet.may_go_back = True
        await user.forget("lab-2")

        await user.restore_missing()
        await user.wait_for_volume_operations()
        assert user.operations[-1].failed_phase is VolumePhase.STAGE
        await user.restore_missing()
        assert (await user.finish_volume()).backup.id == intact.backup.id
        await user.start_volume_backup()
        continued = await user.finish_volume()
        assert continued.backup.verified_at
        assert continued.repository != damaged.repository

    simulate(test)
