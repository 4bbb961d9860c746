"""The queue and the disk reserve of volume operations, with the controller and the agents."""

import asyncio
import os
from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.volumes.execution import attempts
from fairlead_controller.volumes.execution.group_phases import GroupRunner
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.volumes.restic import FakeRestic
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.inspection import KUBELET_DIRECTORY

pytestmark = pytest.mark.slow


def simulate(directory, test):
    run_scenario(lambda: VolumeScenario(directory, 2, 1, 1), test, directory)


@pytest.mark.parametrize("phase", [VolumePhase.STAGE, VolumePhase.COPY_CHANGES])
def test_move_rolls_back_above_the_eviction_threshold(tmp_path, monkeypatch, phase):
    disk = SimpleNamespace(f_frsize=1 << 30, f_blocks=100, f_bfree=50, f_bavail=50, f_files=100, f_favail=50)
    run = FakeRestic.run

    async def test(user):
        async def fill_disk(restic, name, image, request, directory):
            if request.args[0] == "restore" and user.operations[-1].phase is phase:
                disk.f_bavail = 11
            return await run(restic, name, image, request, directory)

        user.get_node("lab-1").resolve(KUBELET_DIRECTORY).mkdir(parents=True, exist_ok=True)
        monkeypatch.setattr(os, "statvfs", lambda path: disk)
        monkeypatch.setattr(FakeRestic, "run", fill_disk)
        await user.start_volume_move("lab-1")
        assert (await user.finish_volume()).failed_phase is phase
        assert user.fleet.writer.node.name == "lab-2"
        assert len(user.fleet.list_files()) == 1

    simulate(tmp_path, test)


def test_wait_in_the_queue_does_not_use_up_the_time_for_retries(tmp_path, monkeypatch):
    outages = [Unreachable("No response.")] * 2

    async def run_phase(runner):
        if runner.operation.id == "retried" and outages:
            raise outages.pop()
        if runner.operation.id == "slow":
            await asyncio.sleep(2 * attempts.PATIENCE_SECONDS)
        return runner.operation

    async def test(user):
        monkeypatch.setattr(attempts, "PATIENCE_SECONDS", 10.0)
        monkeypatch.setattr(PhaseRunner, "run", run_phase)
        monkeypatch.setattr(GroupRunner, "_back_up", GroupRunner._run_in_turn)
        [backup] = await user.plan_backup()
        for name in ("retried", "slow"):
            await user.submit([replace(backup, id=name, target=replace(backup.target, claim=f"shop/{name}"))])
            await user.fleet.advance_time(1.0)
        assert user.manager.attempts["retried"].started_at < user.manager.attempts["slow"].started_at
        await user.wait_for_volume_operations()
        assert [item.phase for item in user.operations] == [VolumePhase.SUCCEEDED] * 2

    simulate(tmp_path, test)
