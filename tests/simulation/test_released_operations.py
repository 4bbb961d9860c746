"""The current controller and agents complete or undo the operations that a release left in progress."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from fairlead_agent.components.restore.directories import BEFORE
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_controller.model.operation import OperationState
from fairlead_controller.plan.catalog import APISERVER, ETCD
from fairlead_testing.recording.fleet_state import Json
from fairlead_testing.recording.operations import SUFFIX, continue_operation
from fairlead_testing.released import FairleadRelease, each_release_with
from fairlead_testing.simulation.restore.scenario import RestoreScenario
from fairlead_testing.simulation.rotation.scenario import RotationScenario
from fairlead_testing.simulation.upgrade.scenario import UpgradeScenario

pytestmark = each_release_with("operations")
WAIT_SECONDS = 30.0
Run = Callable[..., None]


@pytest.fixture
def run(release: FairleadRelease, tmp_path: Path) -> Run:
    """A function that runs a test on the named recording."""
    return lambda name, test: continue_operation(release.directory / f"operations/{name}{SUFFIX}", tmp_path, test)


async def assert_waits_for_user(scenario: RestoreScenario) -> None:
    """Check that the phase and the running containers stay the same while the agents are connected."""

    def read_state() -> object:
        containers = (container for server in scenario.fleet.servers for container in server.engine.all())
        return scenario.phase, [
            container.to_container() for container in containers if container.status is ContainerStatus.RUNNING
        ]

    before = read_state()
    await scenario.fleet.advance_time(WAIT_SECONDS)
    assert all(server.loop.view.online for server in scenario.fleet.servers)
    assert read_state() == before


async def assert_succeeded(scenario: RestoreScenario, expected: Json) -> None:
    assert (await scenario.wait_for_end(expected["operation"])).state is OperationState.SUCCEEDED


@pytest.mark.slow
def test_upgrade_continues_with_the_remaining_apiserver_and_awaits_approval(run: Run) -> None:
    async def test(scenario: UpgradeScenario, expected: Json) -> None:
        scenario.fleet.starts.clear()
        await scenario.wait_for_phase(scenario.approval_phase)
        restarted = [node for node, component in scenario.fleet.starts if component == APISERVER]
        assert sorted(expected["upgraded"] + restarted) == scenario.voters
        await assert_waits_for_user(scenario)
        await scenario.finish()
        await scenario.assert_version(expected["new"])
        await assert_succeeded(scenario, expected)

    run("upgrade-apiservers", test)


@pytest.mark.slow
def test_upgrade_can_be_undone(run: Run) -> None:
    async def test(scenario: UpgradeScenario, expected: Json) -> None:
        await scenario.undo_upgrade()
        await scenario.finish()
        await scenario.assert_version(expected["old"])

    run("upgrade-apiservers", test)


def test_upgrade_continues_the_drain_of_a_worker(run: Run) -> None:
    async def test(scenario: UpgradeScenario, expected: Json) -> None:
        assert scenario.fleet.objects.cordoned.keys() - scenario.fleet.objects.drained
        scenario.fleet.starts.clear()
        await scenario.finish()
        await scenario.assert_version(expected["new"])
        await assert_succeeded(scenario, expected)
        assert not {APISERVER, ETCD} & {component for _, component in scenario.fleet.starts}

    run("upgrade-nodes", test)


def test_rotation_awaits_approval_and_then_drops_the_old_keys(run: Run) -> None:
    async def test(scenario: RotationScenario, expected: Json) -> None:
        await assert_waits_for_user(scenario)
        await scenario.finish()
        await scenario.assert_only_active_keys()
        await assert_succeeded(scenario, expected)
        changed = {name for name, key_id in scenario.read_active_ids().items() if key_id != expected["old_ids"][name]}
        assert changed == set(expected["rotated"])

    run("rotation", test)


@pytest.mark.slow
def test_rotation_can_be_undone(run: Run) -> None:
    async def test(scenario: RotationScenario, expected: Json) -> None:
        await scenario.undo_rotation()
        await scenario.finish()
        await scenario.assert_only_active_keys()
        assert scenario.read_active_ids() == expected["old_ids"]

    run("rotation", test)


def test_restore_keeps_the_previous_data_until_it_is_confirmed(run: Run) -> None:
    async def test(scenario: RestoreScenario, expected: Json) -> None:
        restored = scenario.cluster
        await assert_waits_for_user(scenario)
        assert scenario.get_node("lab-1").list_directories(BEFORE)
        await scenario.confirm()
        await assert_succeeded(scenario, expected)
        assert scenario.cluster is restored

    run("restore", test)


@pytest.mark.slow
def test_restore_can_be_undone(run: Run) -> None:
    async def test(scenario: RestoreScenario, expected: Json) -> None:
        await assert_waits_for_user(scenario)
        await scenario.assert_restored(await scenario.undo(), tuple(expected["previous_writes"]))
        await scenario.confirm()

    run("restore", test)
