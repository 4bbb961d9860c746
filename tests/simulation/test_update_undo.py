"""The controller undoes a failed update exactly once, across its own crashes and restores."""

from __future__ import annotations

import pytest

from fairlead_controller.model.operation import OperationState
from fairlead_testing.simulation.failed_update import FailedUpdateScenario
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.schedule import Fault
from fairlead_testing.simulation.upgrade.scenario import NEW

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate(tmp_path):
    return lambda test: run_scenario(lambda: FailedUpdateScenario(tmp_path, 1, 1, 1), test, tmp_path)


@pytest.mark.matrix
@pytest.mark.parametrize("commit", range(1, 9))
def test_crash_around_the_undo_neither_skips_nor_repeats_it(simulate, commit):
    async def test(user):
        controller = user.fleet.controller
        await user.start_broken_update()
        reconciler = controller.subsystems.reconciler
        undo_update = reconciler._undo_update

        async def crash_during_undo(*arguments):
            user.fleet.faults.kill_controller_at(Fault(0, "", 0, 5.0, number=commit), user.fleet.servers[0])
            await undo_update(*arguments)

        reconciler.on_update_failed(crash_during_undo)
        await user.assert_undone_once()
        assert controller.subsystems.reconciler is not reconciler

    simulate(test)


def test_failure_while_the_controller_is_down_is_undone(simulate):
    async def test(user):
        engine = user.fleet.servers[0].engine
        await user.start_broken_update()
        await user.wait_until(
            lambda: any(engine.unstartable_image in item.spec.image for item in engine.all()), "the new scheduler", 0.01
        )
        user.fleet.controller.kill()
        await user.fleet.advance_time(120.0)
        assert user.list_operations()[-1].state is OperationState.RUNNING
        user.fleet.controller.start()
        await user.assert_undone_once()

    simulate(test)


def test_failed_minor_upgrade_waits_for_a_user(simulate):
    async def test(user):
        await user.start_broken_update(NEW)
        await user.wait_until(lambda: user.error and not user.list_running(), "the failure")
        assert (user.fleet.read_cluster().revision, user.list_operations()[-1].undo) == (2, None)

    simulate(test)


def test_update_during_a_paused_rotation_is_not_undone(simulate):
    async def test(user):
        await user.start_rotation()
        await user.pause()
        await user.start_broken_update()
        await user.resume()
        await user.wait_until(lambda: user.error and not user.list_running(), "the failure")
        assert (user.fleet.read_cluster().revision, bool(user.list_operations()[-1].undo.refusal)) == (2, True)

    simulate(test)


@pytest.mark.parametrize("is_already_undone", [False, True])
def test_restored_controller_undoes_the_update(simulate, is_already_undone):
    async def test(user):
        await user.start_broken_update()
        await user.save_backup()
        if is_already_undone:
            await user.assert_undone_once()
        await user.restore_controller()
        await user.assert_undone_once()

    simulate(test)
