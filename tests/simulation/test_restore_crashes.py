"""The controller, an agent, a server or all of them crash in each phase. Every run ends restored or untouched."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from fairlead_controller.model.operation import OperationKind, OperationState
from fairlead_controller.model.phased_operation import (
    AWAITING_CONFIRMATION,
    DISCARDING,
    ROLLING_BACK,
    PhasedOperation,
    RestoreSettings,
)
from fairlead_controller.plan.operations.restore import restore_assignments, tables
from fairlead_testing.simulation.fleet import SimulationFailure
from fairlead_testing.simulation.restore.crashes import Party, crash_after_rename, crash_in_phases
from fairlead_testing.simulation.restore.scenario import RestoreScenario, run_restore_scenario
from fairlead_testing.simulation.schedule import Fault

# A phase on healthy nodes takes from 0.2 s to a few seconds.
DELAYS = (0.0, 0.1, 0.2, 0.4)
RENAMES = ("data.staged", "data.switching", "data.before", "data", "data.partial")
RANDOM_FAULTS = (
    "kill_agent",
    "kill_agent_at",
    "kill_controller",
    "kill_controller_at",
    "reboot",
    "drop",
    "cut",
    "slow",
    "slow_controller",
    "duplicate",
    "fill_disk",
    "fill_database",
    "remove",
    "stop",
)
FAULT_COUNT, FAULT_PERIOD_SECONDS, MAX_FAULT_SECONDS = 10, 25.0, 8.0


async def restore_and_confirm(scenario: RestoreScenario) -> None:
    snapshot = await scenario.create_snapshot()
    await scenario.assert_restored(await scenario.restore(snapshot), scenario.read_writes(snapshot))
    await scenario.confirm()


async def recover_and_confirm(scenario: RestoreScenario) -> None:
    original = scenario.cluster
    scenario.power_off("lab-2", "lab-3")
    await scenario.assert_restored(await scenario.recover(), original.content.writes)
    await scenario.confirm()
    assert scenario.voters == ["lab-1", "lab-4", "lab-5"]


async def restore_on_new_server(scenario: RestoreScenario) -> None:
    snapshot = await scenario.create_snapshot()
    scenario.power_off("lab-1")
    await scenario.assert_restored(await scenario.restore(snapshot), scenario.read_writes(snapshot))
    await scenario.confirm()
    assert scenario.voters == ["lab-2"]


async def fail_to_save(scenario: RestoreScenario) -> None:
    snapshot, original = await scenario.create_snapshot(), scenario.cluster
    operation = await scenario.restore(snapshot)
    await scenario.wait_for_phase(tables.STOP_ETCD.name)
    for node in scenario.fleet.nodes:
        node.disk.is_almost_full = True
    await scenario.assert_untouched(operation, original)


def list_phase_names(kind: OperationKind, needs_server: bool = False) -> tuple[str, ...]:
    """Return the phases from the controller's table, so that a new phase is tested automatically."""
    phased = PhasedOperation("", kind, "", 0.0, 0.0, RestoreSettings(needs_server=needs_server))
    return (*(phase.name for phase in tables.list_phases(phased)), AWAITING_CONFIRMATION, DISCARDING)


@dataclass(frozen=True)
class Story:
    """An operation that passes through `phases`, and the member whose agent or server crashes."""

    run: Callable[[RestoreScenario], Awaitable[None]]
    phases: tuple[str, ...]
    servers: int
    control_planes: int
    victim: str = "lab-1"


RESTORE_PHASES = list_phase_names(OperationKind.RESTORE)
STORIES = {
    "restore": Story(restore_and_confirm, RESTORE_PHASES, 3, 3),
    "single member": Story(restore_and_confirm, RESTORE_PHASES, 1, 1),
    "recovery": Story(recover_and_confirm, list_phase_names(OperationKind.RECOVER), 5, 3),
    "new server": Story(restore_on_new_server, list_phase_names(OperationKind.RESTORE, True), 2, 1, "lab-2"),
    "rollback": Story(fail_to_save, (tables.SAVE.name, ROLLING_BACK), 3, 3),
}
FAST_CASES = {("single member", Party.EVERYTHING, 0.1)}
MERGE_CASES = {("restore", party, 0.1) for party in Party} | {(story, Party.EVERYTHING, 0.1) for story in STORIES}


def run_with_crashes(
    story: Story, party: Party, phases: Collection[str], delay: float, directory: Path, seed: int
) -> None:
    async def test(scenario: RestoreScenario) -> None:
        remaining = crash_in_phases(scenario.fleet, party, scenario.get_node(story.victim), phases, delay)
        await story.run(scenario)
        assert not remaining

    run_restore_scenario(test, directory, story.servers, story.control_planes, has_workers=False, seed=seed)


def choose_marks(*case: object) -> list[pytest.MarkDecorator]:
    return [] if case in FAST_CASES else [pytest.mark.slow if case in MERGE_CASES else pytest.mark.exhaustive]


@pytest.mark.parametrize(
    ("story", "party", "delay"),
    [
        pytest.param(story, party, delay, marks=choose_marks(story, party, delay))
        for story in STORIES
        for party in Party
        for delay in DELAYS
    ],
)
def test_operation_survives_a_crash_in_every_phase(story: str, party: Party, delay: float, tmp_path: Path) -> None:
    run_with_crashes(STORIES[story], party, STORIES[story].phases, delay, tmp_path, DELAYS.index(delay))


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("party", [Party.CONTROLLER, Party.AGENT, Party.SERVER])
@pytest.mark.parametrize("phase", RESTORE_PHASES)
def test_restore_survives_a_single_crash(phase: str, party: Party, tmp_path: Path) -> None:
    """Unlike after repeated crashes, the phase starts with all connections open and all caches filled."""
    run_with_crashes(STORIES["restore"], party, [phase], 0.1, tmp_path, RESTORE_PHASES.index(phase))


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("party", [Party.AGENT, Party.SERVER])
@pytest.mark.parametrize("target", RENAMES)
@pytest.mark.parametrize("control_planes", [1, 3])
def test_restore_survives_a_crash_after_each_rename(
    control_planes: int, target: str, party: Party, tmp_path: Path
) -> None:
    async def test(scenario: RestoreScenario) -> None:
        remaining = crash_after_rename(scenario.fleet, party, scenario.get_node("lab-1"), target)
        await restore_and_confirm(scenario)
        assert not remaining

    run_restore_scenario(test, tmp_path, control_planes, control_planes)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_restore_under_random_faults_ends_restored_or_untouched(seed: int, tmp_path: Path) -> None:
    async def test(scenario: RestoreScenario) -> None:
        snapshot, original = await scenario.create_snapshot(), scenario.cluster
        operation = await scenario.restore(snapshot)
        random, now = Random(seed), asyncio.get_running_loop().time()
        faults = [
            Fault(
                at=at,
                kind=random.choice(RANDOM_FAULTS),
                server=random.randrange(len(scenario.fleet.servers)),
                seconds=random.uniform(0.5, MAX_FAULT_SECONDS),
                number=random.randint(1, 8),
            )
            for at in sorted(now + random.uniform(0.0, FAULT_PERIOD_SECONDS) for _ in range(FAULT_COUNT))
        ]
        await scenario.fleet.faults.inject_all(faults)
        await scenario.fleet.advance_time(MAX_FAULT_SECONDS + 1.0)
        scenario.fleet.faults.clear_all_faults()
        if (await scenario.wait_for_end(operation)).state is OperationState.FAILED:
            await scenario.assert_untouched(operation, original)
        else:
            await scenario.assert_restored(operation, scenario.read_writes(snapshot))
            await scenario.confirm()

    run_restore_scenario(test, tmp_path, servers=4, seed=seed)


@pytest.mark.slow
def test_simulation_detects_an_api_server_that_is_not_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore_assignments, "API_COMPONENTS", ())
    with pytest.raises(SimulationFailure, match="the API server was running"):
        run_restore_scenario(restore_and_confirm, tmp_path, servers=1, control_planes=1)
