"""Helm releases that are interrupted, with the real controller and agents. `ReleaseFleet` checks the invariants."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context
from dataclasses import replace
from itertools import count

import pytest
from grpc.aio import AioRpcError

from fairlead_controller.model.operation import OperationState
from fairlead_controller.plan.validation.upgrade import removed_apis
from fairlead_testing.simulation.mixed.schedule import run_steps
from fairlead_testing.simulation.releases.apiserver import BINDING, LEASE
from fairlead_testing.simulation.releases.helm import PODS
from fairlead_testing.simulation.releases.node import HelmNode, Write
from fairlead_testing.simulation.releases.scenario import (
    APP,
    DATABASE,
    TIMEOUT_SECONDS,
    ReleaseScenario,
    build_chart_files,
)
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, SKIP_HOOKS
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason

Test = Callable[[ReleaseScenario], Awaitable[None]]
ACTIONS = ("install", "upgrade", "rollback", "uninstall")
STEP_GROUPS = 5
SUCCEEDED, FAILED = OperationState.SUCCEEDED, OperationState.FAILED


@pytest.fixture
def simulate(tmp_path):
    def run(test: Test, servers: int = 1) -> None:
        async def run_and_settle(scenario: ReleaseScenario) -> None:
            await test(scenario)
            await scenario.settle()

        run_scenario(lambda: ReleaseScenario(tmp_path, servers, servers, seed=1), run_and_settle, tmp_path)

    return run


def list_hooks(action: str, version: str, name: str = APP) -> list[str]:
    event = "delete" if action == "uninstall" else action
    return [f"{name} pre-{event} {version}", f"{name} post-{event} {version}"]


async def prepare(scenario: ReleaseScenario, action: str) -> None:
    """Bring the release to the state from which `start` performs an action."""
    versions = {"install": [{}], "rollback": [{APP: "1"}, {APP: "2"}]}.get(action, [{APP: "1"}])
    for item in versions:
        assert (await scenario.deploy(item, RUN_HOOKS)).state is SUCCEEDED
    scenario.fleet.hooks.clear()


async def start(scenario: ReleaseScenario, action: str) -> list[str]:
    """Request an action, and return its hooks."""
    version = "2" if action == "upgrade" else "1"
    if action == "rollback":
        await scenario.undo_chart()
    else:
        await scenario.apply_charts({} if action == "uninstall" else {APP: version}, RUN_HOOKS)
    return list_hooks(action, version)


async def wait_for_result(scenario: ReleaseScenario) -> None:
    """Wait until the release matches the spec, which needs neither the controller nor every node."""
    fleet, version = scenario.fleet, scenario.fleet.read_desired_versions().get(APP)
    expected = (version, ["deployed"] if version else [])
    await scenario.wait_until(lambda: (fleet.read_live_version(APP), fleet.read_history(APP)[-1:]) == expected, APP)


async def read_reason(scenario: ReleaseScenario) -> ObservationReason:
    await scenario.settle()
    return (await scenario.read_statuses())[APP].reason


def test_releases_change_in_order_and_wait_for_a_failed_one(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        fleet.broken_versions.add("1")
        assert (await scenario.deploy({DATABASE: "1", APP: "2"})).state is FAILED
        await fleet.advance_time(70.0)
        assert fleet.hooks == [f"{DATABASE} pre-install 1"]

        fleet.broken_versions.clear()
        assert (await scenario.deploy({DATABASE: "1", APP: "2"})).state is SUCCEEDED
        assert (await scenario.deploy({}, RUN_HOOKS)).state is SUCCEEDED
        installed = [*list_hooks("install", "1", DATABASE), *list_hooks("install", "2")]
        assert fleet.hooks[1:] == [*installed, *list_hooks("uninstall", "2"), *list_hooks("uninstall", "1", DATABASE)]

    simulate(test)


@pytest.mark.slow
@pytest.mark.parametrize("choice", [RUN_HOOKS, SKIP_HOOKS])
def test_failed_post_delete_hook_can_be_repeated_or_skipped(simulate, choice):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "uninstall")
        hooks = await start(scenario, "uninstall")
        await scenario.wait_for_hook(hooks[-1])
        fleet.broken_versions.add("1")
        assert (await scenario.wait_for_end(fleet.checker.operation().id)).state is FAILED

        fleet.broken_versions.clear()
        assert (await scenario.deploy({}, choice)).state is SUCCEEDED
        assert fleet.hooks == ([*hooks, *hooks] if choice == RUN_HOOKS else hooks)
        assert fleet.read_history(APP) == []

    simulate(test)


@pytest.mark.slow
def test_release_stays_uninstalled_if_the_repeated_uninstallation_fails(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "uninstall")
        hooks = await start(scenario, "uninstall")
        await scenario.wait_for_hook(hooks[-1])
        fleet.broken_versions.add("1")
        assert (await scenario.wait_for_end(fleet.checker.operation().id)).state is FAILED
        assert (await scenario.deploy({}, RUN_HOOKS)).state is FAILED
        assert fleet.read_history(APP) == ["uninstalled"]

        fleet.hooks.clear()
        assert (await scenario.deploy({APP: "2"}, RUN_HOOKS)).state is SUCCEEDED
        assert fleet.hooks == list_hooks("install", "2")

    simulate(test)


# Lost agents, nodes and API servers


def kill_agent(node: HelmNode) -> Callable[[], None]:
    node.server.kill()
    return node.server.start


def restart_agent(node: HelmNode) -> Callable[[], None]:
    node.server.kill()
    asyncio.get_running_loop().call_later(0.5, node.server.start, context=Context())
    return lambda: None


def lose_node(node: HelmNode) -> Callable[[], None]:
    node.server.power_off()
    return node.server.boot


def interrupt_apiserver(node: HelmNode) -> Callable[[], None]:
    node.drops_next_write = True
    return lambda: setattr(node, "drops_next_write", False)


async def interrupt_at(scenario: ReleaseScenario, action: str, fault: Callable, step: int) -> bool:
    """Perform an action with a fault after one of its writes. Return False if the action has fewer writes."""
    fleet, writes, repairs = scenario.fleet, count(), []

    def on_write(write: Write) -> None:
        if next(writes) == step:
            repairs.append(fault(write.node))

    await prepare(scenario, action)
    await scenario.wait_until(lambda: LEASE not in fleet.apiserver.objects, "the release of the Lease")
    fleet.on_write = on_write
    hooks = await start(scenario, action)
    if (action, fault) == ("uninstall", interrupt_apiserver):
        # Helm does not print why it cannot delete an object, so the user must apply again.
        operation = await scenario.wait_for_end(fleet.checker.operation().id)
        if "failed to delete release" in operation.error:
            await scenario.retry_charts()
    await wait_for_result(scenario)
    await scenario.wait_until(lambda: repairs or LEASE not in fleet.apiserver.objects, "the last write")
    fleet.on_write = lambda write: None
    for repair in repairs:
        repair()
    await scenario.settle()
    assert fleet.checker.operation().state is SUCCEEDED
    assert {*fleet.hooks} == {*hooks}
    await scenario.wait_until(lambda: BINDING not in fleet.apiserver.objects, "the revocation of Helm's access")
    return bool(repairs)


@pytest.mark.matrix
@pytest.mark.parametrize("first_step", range(STEP_GROUPS))
@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize(
    ("fault", "servers"),
    [
        *(pytest.param(fault, 1, marks=pytest.mark.slow) for fault in (restart_agent, interrupt_apiserver)),
        *(pytest.param(fault, 3, marks=pytest.mark.exhaustive) for fault in (kill_agent, lose_node)),
    ],
)
def test_change_completes_after_a_fault_at_each_step(simulate, fault, servers, action, first_step):
    async def test(scenario: ReleaseScenario) -> None:
        step = first_step
        while await interrupt_at(scenario, action, fault, step):
            step += STEP_GROUPS
        assert step > 10

    simulate(test, servers)


@pytest.mark.slow
def test_helm_of_a_killed_agent_loses_its_access_and_its_hook_finishes(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        fleet.hook_seconds = 50.0
        pre, post = await start(scenario, "upgrade")
        await scenario.wait_for_hook(pre)
        fleet.hook_seconds, node = 1.0, scenario.find_helm_node()
        node.server.kill()
        await wait_for_result(scenario)

        assert node.list_running(), "the first Helm still waits for its hook"
        assert fleet.hooks == [pre, pre, post]
        assert fleet.read_history(APP) == ["superseded", "failed", "deployed"]
        node.server.start()

    simulate(test, servers=3)


# Other changes


@pytest.mark.slow
def test_newer_change_replaces_a_running_one(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, "upgrade")
        scenario.fleet.hook_seconds = 10.0
        pre, _ = await start(scenario, "upgrade")
        await scenario.wait_for_hook(pre)
        assert (await scenario.deploy({APP: "3"})).state is SUCCEEDED
        assert scenario.fleet.hooks == [pre, *list_hooks("upgrade", "3")]

    simulate(test)


@pytest.mark.slow
def test_stopped_change_leaves_no_pending_revision_behind_a_failed_release(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await scenario.apply_charts({DATABASE: "1", APP: "1"})
        await scenario.wait_for_hook(f"{APP} pre-install 1")
        fleet.broken_versions.add("2")
        assert (await scenario.deploy({DATABASE: "2", APP: "2"})).state is FAILED
        await scenario.settle()
        assert fleet.read_history(APP) == ["failed"]

    simulate(test)


@pytest.mark.slow
@pytest.mark.parametrize("newer_version", ["1", "3"])
def test_lagging_agent_does_not_perform_a_superseded_change(simulate, newer_version):
    async def test(scenario: ReleaseScenario) -> None:
        fleet, lagging = scenario.fleet, scenario.fleet.helm_nodes[2]
        await prepare(scenario, "upgrade")
        for node in fleet.helm_nodes:
            node.is_isolated = True
        await scenario.apply_charts({APP: "2"})
        await fleet.advance_time(2.0)
        lagging.server.link.cut()
        await scenario.apply_charts({APP: newer_version})
        await fleet.advance_time(2.0)
        for node in fleet.helm_nodes[:2]:
            node.is_isolated = False
        await fleet.advance_time(15.0)
        lagging.is_isolated = False
        await fleet.advance_time(20.0)
        lagging.server.link.mend()
        assert fleet.hooks == (list_hooks("upgrade", "3") if newer_version == "3" else [])

    simulate(test, servers=3)


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
def test_change_waits_for_a_users_own_helm(simulate, is_killed):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        fleet.hook_seconds = 10.0
        helm = scenario.start_own_helm("upgrade", "own")
        own_hooks = list_hooks("upgrade", "own")
        await scenario.wait_for_hook(own_hooks[0])
        if is_killed:
            fleet.helm_nodes[0].remove_container(helm)
        assert (await scenario.deploy({APP: "2"})).state is SUCCEEDED
        assert fleet.hooks == [*own_hooks[: 1 if is_killed else 2], *list_hooks("upgrade", "2")]
        assert fleet.read_history(APP) == ["superseded", "failed" if is_killed else "superseded", "deployed"]

    simulate(test)


# The controller


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1.0, TIMEOUT_SECONDS])
def test_helm_continues_without_the_controller(simulate, seconds):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        hooks = await start(scenario, "upgrade")
        await scenario.wait_for_hook(hooks[0])
        fleet.controller.kill()
        await fleet.advance_time(seconds)
        fleet.controller.start()
        await scenario.settle()
        assert fleet.checker.operation().state is SUCCEEDED
        assert fleet.hooks == hooks

    simulate(test)


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("action", ACTIONS)
def test_older_controller_database_reverts_no_change(simulate, action):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, action)
        await scenario.save_backup()
        hooks = await start(scenario, action)
        await scenario.settle()
        version = scenario.fleet.read_live_version(APP)
        await scenario.restore_controller()
        await scenario.settle()
        assert (scenario.fleet.read_live_version(APP), scenario.fleet.hooks) == (version, hooks)

    simulate(test)


@pytest.mark.slow
def test_older_controller_database_catches_up_with_an_upgrade_only_with_known_chart_changes(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, "upgrade")
        await scenario.save_backup()
        hooks = await start(scenario, "upgrade")
        await scenario.settle()
        await scenario.start_upgrade()
        await scenario.reach("await-finalize")
        spec = scenario.read_spec()

        scenario.fleet.replace_database(scenario.backups[-1])
        await scenario.wait_until(scenario._have_agents_reported, "the agents")
        files = dict(spec.files) | build_chart_files({APP: "3"})
        with pytest.raises(AioRpcError) as caught:
            await scenario.apply(replace(spec, files=tuple(files.items())))
        assert from_rpc_error(caught.value).reason == Reason.RELEASE_REFUSED
        assert (await scenario.apply(spec)).upgrade.waves, "the user must see the remaining drains"
        assert await scenario._confirm_fleet()
        await scenario.settle()
        assert (scenario.fleet.read_live_version(APP), scenario.fleet.hooks) == ("2", hooks)

    simulate(test)


# Restores of etcd


async def restore_before(scenario: ReleaseScenario, action: str) -> list[str]:
    """Perform an action, restore the snapshot from before it, and return the action's hooks."""
    await prepare(scenario, action)
    await scenario.save_snapshot()
    hooks = await start(scenario, action)
    await scenario.settle()
    await scenario.restore_newest()
    return hooks


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("action", "choice"),
    [
        ("upgrade", RUN_HOOKS),
        pytest.param("upgrade", SKIP_HOOKS, marks=pytest.mark.slow),
        *(pytest.param(action, RUN_HOOKS, marks=pytest.mark.slow) for action in ("install", "rollback", "uninstall")),
    ],
)
def test_restored_release_waits_for_a_decision_about_its_hooks(simulate, action, choice):
    async def test(scenario: ReleaseScenario) -> None:
        fleet, hooks = scenario.fleet, await restore_before(scenario, action)
        await scenario.apply_charts(fleet.read_desired_versions())
        assert await read_reason(scenario) is ObservationReason.RELEASE_HELD
        with pytest.raises(AioRpcError) as refusal:
            await scenario.apply_charts({APP: "3"})
        assert from_rpc_error(refusal.value).reason == Reason.HOOKS_UNDECIDED
        assert fleet.hooks == hooks

        assert (await scenario.deploy(fleet.read_desired_versions(), choice)).state is SUCCEEDED
        await wait_for_result(scenario)
        assert fleet.hooks == ([*hooks, *hooks] if choice == RUN_HOOKS else hooks)

    simulate(test)


@pytest.mark.slow
def test_manual_restore_of_a_held_release_needs_another_decision(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet, hooks = scenario.fleet, await restore_before(scenario, "upgrade")
        assert await read_reason(scenario) is ObservationReason.RELEASE_HELD
        held_objects = dict(fleet.apiserver.objects)
        await scenario.repair_charts()

        fleet.apiserver.objects = held_objects
        assert await read_reason(scenario) is ObservationReason.RELEASE_HELD
        assert fleet.hooks == [*hooks, *hooks]

    simulate(test)


@pytest.mark.slow
def test_minor_upgrade_checks_the_kinds_of_an_unchanged_release(simulate, monkeypatch):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, "upgrade")
        monkeypatch.setitem(removed_apis.REMOVALS, "batch/v1", removed_apis.RemovedApi(37, ("Job",), "v2"))
        with pytest.raises(AioRpcError) as refusal:
            await scenario.start_upgrade()
        assert from_rpc_error(refusal.value).reason == Reason.UPGRADE_BLOCKED

    simulate(test)


@pytest.mark.slow
def test_release_that_matches_the_snapshot_needs_no_decision(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, "upgrade")
        await scenario.save_snapshot()
        await scenario.restore_newest()
        assert not await read_reason(scenario)
        assert (await scenario.deploy({APP: "2"})).state is SUCCEEDED
        assert scenario.fleet.hooks == list_hooks("upgrade", "2")

    simulate(test)


@pytest.mark.slow
def test_snapshot_from_during_an_upgrade_leaves_no_pending_revision_and_no_access(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        fleet.hook_seconds = 20.0
        hooks = await start(scenario, "upgrade")
        await scenario.wait_for_hook(hooks[0])
        await scenario.wait_for_write()
        await scenario.save_snapshot()
        await scenario.settle()
        await scenario.restore_newest()

        assert await read_reason(scenario) is ObservationReason.RELEASE_HELD
        assert (fleet.read_history(APP), fleet.hooks) == (["deployed", "failed"], hooks)
        await scenario.wait_until(lambda: BINDING not in fleet.apiserver.objects, "the revocation of Helm's access")
        await scenario.repair_charts()

    simulate(test)


@pytest.mark.slow
def test_hook_finishes_after_a_quorum_recovery_before_helm_runs_again(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        fleet.hook_seconds = 10.0
        pre, post = await start(scenario, "upgrade")
        await scenario.wait_for_hook(pre)
        await scenario.wait_for_write()
        fleet.hook_seconds = 50.0  # for the rest of the hook, after the recovery
        await scenario.lose_quorum()
        fleet.hook_seconds = 1.0
        assert fleet.apiserver.select(PODS), "a recovery lets Jobs continue"
        await scenario.repair_charts()

        assert fleet.hooks == [pre, pre, post]

    simulate(test, servers=3)


@pytest.mark.slow
def test_restore_stops_a_running_helm(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        fleet = scenario.fleet
        await prepare(scenario, "upgrade")
        await scenario.save_snapshot()
        fleet.hook_seconds = 60.0
        pre, _ = await start(scenario, "upgrade")
        await scenario.wait_for_hook(pre)
        await scenario.restore_newest()

        assert scenario.find_helm_node() is None
        assert await read_reason(scenario) is ObservationReason.RELEASE_HELD
        assert (fleet.read_history(APP), fleet.hooks) == (["deployed"], [pre])

    simulate(test)


# Other operations

TROUBLES = {
    "failed": "install_charts settle break_chart settle",
    "held": "install_charts settle restore_oldest settle",
    "differing": "install_charts settle save_backup upgrade_chart settle restore_controller settle",
}
OPERATIONS = ("start_rotation", "start_reboot", "start_conversion", "restore_oldest", "lose_node", "lose_quorum")
COMBINATIONS = {
    **{f"{name}-{step}": f"{steps} {step}" for name, steps in TROUBLES.items() for step in OPERATIONS},
    "held-upgrade": f"{TROUBLES['held']} start_upgrade",
    "differing-upgrade": f"{TROUBLES['differing']} start_upgrade",
    "upgrade-after-retry": f"{TROUBLES['failed']} ?start_upgrade retry_charts settle start_upgrade",
    "retry-during-rotation": f"{TROUBLES['failed']} start_rotation @reissue retry_charts",
    "retry-before-rotation-approval": f"{TROUBLES['failed']} start_rotation @await-drop retry_charts",
}


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("name", COMBINATIONS)
def test_release_blocks_no_operation(tmp_path, name):
    run_steps(COMBINATIONS[name], tmp_path, servers=1)


@pytest.mark.slow
def test_release_changes_only_after_the_approval_of_an_upgrade(simulate):
    async def test(scenario: ReleaseScenario) -> None:
        await prepare(scenario, "upgrade")
        await scenario.start_upgrade()
        await scenario.reach("await-finalize")
        with pytest.raises(AioRpcError) as refusal:
            await scenario.apply_charts({APP: "2"})
        assert from_rpc_error(refusal.value).reason == Reason.RELEASE_REFUSED
        await scenario.settle()
        assert scenario.fleet.hooks == []
        assert (await scenario.deploy({APP: "2"})).state is SUCCEEDED

    simulate(test)
