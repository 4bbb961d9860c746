"""Actions run once and in order, wait for their prerequisites, and keep etcd from starting on incomplete data."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from fairlead_agent.effects import DiskFull, DownloadInterrupted, HostFailure, SnapshotDamaged
from fairlead_agent.machine.instructions import ApplyObject, PerformAction
from fairlead_agent.machine.restore.actions import MAX_ATTEMPTS
from fairlead_agent.runtime.port import EngineUnavailable
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.actions import Action, ActionKind, EtcdDataParameters
from fairlead_wire.protocol.assignment import Observation, Removal, RemovalKind, Subject
from fairlead_wire.protocol.draining import build_drain_spec
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import Footprint, TaskState

ETCD = build_service("etcd", port=2379)
INSPECT, SAVE, STAGE, SWITCH, SET_ASIDE, DISCARD_STAGED, DISCARD = (
    Action(kind, "op", EtcdDataParameters("etcd:1")) for kind in ActionKind if "etcd" in kind
)


def run_scenario(scenario: Callable[[AgentHarness], Awaitable[None]]) -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await assign(agent, stopped=False)
            await agent.until_healthy("etcd")
            agent.clear_history()
            await scenario(agent)

    run_virtual(main())


async def assign(agent: AgentHarness, *actions: Action, stopped: bool = True) -> None:
    assignment = build_assignment(ETCD, revision=agent.view.assignment.revision + 1)
    await agent.assign(replace(assignment, actions=actions, stopped=("etcd",) if stopped else ()))


async def wait_for(agent: AgentHarness, action: Action, state: TaskState, seconds: float = 1) -> Observation:
    key = Subject.ACTION, action.kind.value
    await agent.until(lambda: key in agent.reporter.latest and agent.reporter.latest[key].state is state, seconds)
    assert agent.reporter.latest[key].hash == action.digest
    return agent.reporter.latest[key]


def test_actions_run_once_in_order_and_keep_their_results_across_a_restart() -> None:
    async def scenario(agent: AgentHarness) -> None:
        result = agent.etcd_data.results[SAVE.kind] = (Snapshot("lab-20260724-101500", "", 1, 2, 3, 4, 5),)
        await assign(agent, SWITCH, STAGE, SAVE)
        await wait_for(agent, SWITCH, TaskState.COMPLETED)
        await assign(agent, SWITCH, STAGE, SAVE, stopped=False)
        await agent.restart()
        await agent.until_healthy("etcd")
        assert (await wait_for(agent, SAVE, TaskState.COMPLETED)).snapshots == result
        assert agent.etcd_data.performed == [SAVE.kind, STAGE.kind, SWITCH.kind]
        await assign(agent, stopped=False)
        assert agent.saved.completed_actions == {}

    run_scenario(scenario)


@pytest.mark.parametrize("action", [INSPECT, SAVE, SWITCH, SET_ASIDE], ids=lambda action: action.kind)
def test_action_waits_until_etcd_is_stopped(action: Action) -> None:
    async def scenario(agent: AgentHarness) -> None:
        await assign(agent, action, stopped=False)
        await agent.advance_time(5)
        await wait_for(agent, action, TaskState.PENDING, 0)
        await assign(agent, action)
        await wait_for(agent, action, TaskState.COMPLETED)

    run_scenario(scenario)


@pytest.mark.parametrize("action", [STAGE, DISCARD_STAGED, DISCARD], ids=lambda action: action.kind)
def test_action_waits_for_the_controller_while_etcd_runs(action: Action) -> None:
    async def scenario(agent: AgentHarness) -> None:
        agent.offline()
        await assign(agent, action, stopped=False)
        await agent.advance_time(5)
        await wait_for(agent, action, TaskState.PENDING, 0)
        await agent.online()
        await wait_for(agent, action, TaskState.COMPLETED)
        assert agent.calls("stop") == []

    run_scenario(scenario)


def test_stage_waits_for_its_image() -> None:
    async def scenario(agent: AgentHarness) -> None:
        action = replace(STAGE, etcd=EtcdDataParameters("etcd:2"))
        await assign(agent, action)
        await agent.advance_time(5)
        assert "etcd:2" in (await wait_for(agent, action, TaskState.PENDING, 0)).message
        agent.runtime.registry.add("etcd:2")
        await wait_for(agent, action, TaskState.COMPLETED, 60)

    run_scenario(scenario)


def test_etcd_does_not_start_until_a_failed_switch_has_completed() -> None:
    async def scenario(agent: AgentHarness) -> None:
        agent.etcd_data.failures = [DiskFull("full")]
        await assign(agent, SWITCH)
        await wait_for(agent, SWITCH, TaskState.FAILED)
        await agent.advance_time(20)
        await wait_for(agent, SWITCH, TaskState.FAILED, 0)
        await assign(agent, SWITCH, stopped=False)
        await agent.advance_time(20)
        assert agent.calls("start") == []
        await assign(agent, SWITCH)
        await wait_for(agent, SWITCH, TaskState.COMPLETED, 60)

    run_scenario(scenario)


def test_released_etcd_waits_for_a_running_save_and_finishes_an_interrupted_switch() -> None:
    async def scenario(agent: AgentHarness) -> None:
        agent.etcd_data.seconds = 10
        await assign(agent, SAVE)
        await wait_for(agent, SAVE, TaskState.STARTING)
        agent.etcd_data.calls.clear()
        await assign(agent, stopped=False)
        await agent.advance_time(5)
        assert agent.calls("start") == []
        await agent.until_state("etcd", TaskState.HEALTHY, 6)
        assert agent.etcd_data.calls == ["finish_switch"]

    run_scenario(scenario)


@pytest.mark.parametrize(
    ("failures", "state"),
    [
        ([DownloadInterrupted("cause")] * (MAX_ATTEMPTS + 1), TaskState.COMPLETED),
        ([EngineUnavailable("cause")] * (MAX_ATTEMPTS + 1), TaskState.COMPLETED),
        ([HostFailure("cause")], TaskState.COMPLETED),
        ([HostFailure("cause")] * MAX_ATTEMPTS, TaskState.FAILED),
        ([SnapshotDamaged("cause")], TaskState.FAILED),
    ],
)
def test_only_lasting_errors_fail_an_action(failures: list[Exception], state: TaskState) -> None:
    async def scenario(agent: AgentHarness) -> None:
        agent.etcd_data.failures = list(failures)
        await assign(agent, STAGE, SWITCH)
        await agent.until(lambda: not agent.etcd_data.failures, step=0.1)
        observation = await wait_for(agent, STAGE, state, 20)
        if state is TaskState.FAILED:
            assert (observation.message, agent.etcd_data.performed) == ("cause", [])

    run_scenario(scenario)


@pytest.mark.parametrize("refused", ["etcd:2", "/var/lib/etcd/data"])
def test_node_policy_applies_to_actions(refused: str) -> None:
    async def scenario(agent: AgentHarness) -> None:
        action = replace(STAGE, etcd=EtcdDataParameters("etcd:2"))
        agent.policy.refused[refused] = "forbidden"
        await assign(agent, action, SWITCH)
        await agent.advance_time(5)
        assert (await wait_for(agent, action, TaskState.FAILED)).message == "forbidden"
        assert (agent.etcd_data.performed, agent.calls("pull")) == ([], [])

    run_scenario(scenario)


@pytest.mark.parametrize("destroy_data", [False, True])
def test_removal_of_etcd_deletes_copies_only_with_its_data(destroy_data: bool) -> None:
    async def scenario(agent: AgentHarness) -> None:
        footprint = Footprint(data_directories=("/var/lib/etcd/data",))
        removal = Removal(RemovalKind.TASK, "etcd", ETCD.hash, "lost", footprint=footprint, destroy_data=destroy_data)
        await agent.assign(replace(build_assignment(revision=2), removals=(removal,), actions=(SET_ASIDE,)))
        await wait_for(agent, SET_ASIDE, TaskState.COMPLETED)
        assert ("delete_copies" in agent.etcd_data.calls) is destroy_data

    run_scenario(scenario)


def test_reboot_and_drain_wait_for_the_controller_to_confirm_them() -> None:
    async def scenario(agent: AgentHarness) -> None:
        apiserver, drain = build_service("kube-apiserver", port=6443, image="etcd:1"), build_drain_spec("web-1", "1")
        assignment = build_assignment(ETCD, apiserver, revision=5)
        agent.offline()
        await agent.assign(replace(assignment, actions=(Action(ActionKind.REBOOT, "op"),), objects=(drain,)))
        for announced_revision in (6, 5):
            await agent.advance_time(30)
            assert not any(isinstance(item, PerformAction | ApplyObject) for item in agent.instructions)
            await agent.online(revision=announced_revision)
        await agent.advance_time(5)
        assert {PerformAction, ApplyObject} <= {type(item) for item in agent.instructions}

    run_scenario(scenario)
