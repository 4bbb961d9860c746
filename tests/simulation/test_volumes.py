"""Volume operations under faults. `VolumeFleet` checks throughout that no row is lost without a confirmation."""

from __future__ import annotations

import asyncio
import shutil
from contextvars import Context
from dataclasses import replace
from functools import partial
from itertools import count

import pytest

from fairlead_controller.model.backups.volumes import VolumeAction, VolumePhase
from fairlead_controller.plan.operations.volume_retention import MEMBER_RETENTION
from fairlead_controller.plan.operations.volumes import PHASES, UNSTOPPABLE_PHASES
from fairlead_controller.volumes.execution import attempts
from fairlead_controller.volumes.execution.group_phases import GroupRunner
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.planning.missing_volumes import plan_missing
from fairlead_testing.simulation.logs import collect_unexpected_errors
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_testing.simulation.user import Intent
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, VOLUME_NAME, VOLUMES
from fairlead_testing.simulation.volumes.restic import FakeRestic
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow
ACTIONS = [VolumeAction.BACKUP, VolumeAction.MOVE, VolumeAction.RESTORE, VolumeAction.UNDO]


@pytest.fixture
def simulate(tmp_path):
    def run(test, servers=2, is_shared=False, has_log=False):
        run_scenario(lambda: VolumeScenario(tmp_path, servers, 1, 1, is_shared, has_log), test, tmp_path)

    return run


@pytest.mark.matrix
@pytest.mark.parametrize("victim", ["controller", "agent"])
@pytest.mark.parametrize("action", [*ACTIONS, "rollback"])
def test_crash_after_each_step(simulate, action, victim):
    async def test(user):
        def crash(node):
            if next(steps) == step:
                process, loop = (
                    user.fleet.controller if victim == "controller" else node.server,
                    asyncio.get_running_loop(),
                )
                loop.call_soon(process.kill, context=Context())
                loop.call_later(0.5, process.start, context=Context())

        def notice_lost_claim(lost, node):
            if VOLUME_NAME not in user.fleet.kubernetes.objects[VOLUMES]:
                lost.set()

        for step in count():
            steps, user.fleet.on_step = count(), lambda node: None
            if action == "rollback":
                # The volume can be deleted and created again at the same virtual time, so polling would miss it.
                lost = asyncio.Event()
                user.fleet.on_step = partial(notice_lost_claim, lost)
                await user.start_volume_move()
                await asyncio.wait_for(lost.wait(), 300)
                await user.cancel_volume()
            else:
                await getattr(user, f"start_volume_{action}")()
            user.fleet.on_step = crash
            assert bool((await user.finish_volume()).error) == (action == "rollback")
            await user.settle_volume()
            assert len(user.fleet.list_files()) == 1
            if next(steps) <= step:
                break

    simulate(test, has_log=True)


@pytest.mark.parametrize("action", ACTIONS)
def test_cancel_in_each_phase(simulate, action):
    async def test(user):
        for phase in PHASES[action]:
            await getattr(user, f"start_volume_{action}")()
            files = user.fleet.list_files()
            await user.reach(phase)
            if phase in UNSTOPPABLE_PHASES:
                with pytest.raises(Refused):
                    await user.cancel_volume()
            else:
                await user.cancel_volume()
                assert (await user.finish_volume()).failed_phase is phase
                assert (user.fleet.list_files(), user.fleet.unconfirmed) == (files, [])
        await user.settle_volume()

    simulate(test, has_log=True)


@pytest.mark.parametrize("cause", ["bug", "admission", "deleted-claim", "unreachable-target"])
def test_failed_move_returns_the_volume(simulate, monkeypatch, cause):
    async def test(user):
        kubernetes = user.fleet.kubernetes
        await user.start_volume_move("lab-3")
        await user.reach("stop-pods" if cause == "unreachable-target" else "stage")
        kubernetes.denies_volumes = cause == "admission"
        if cause == "bug":
            monkeypatch.setattr(PhaseRunner, "_bind", None)
        elif cause == "deleted-claim":
            kubernetes.objects[CLAIMS]["data"]["metadata"]["deletionTimestamp"] = "now"
        elif cause == "unreachable-target":
            user.power_off("lab-3")
        with collect_unexpected_errors() as errors:
            assert (await user.finish_volume()).phase is VolumePhase.FAILED
        assert (user.fleet.writer.node.name, len(errors)) == ("lab-2", cause == "bug")

    simulate(test, servers=3)


def test_move_keeps_a_new_reclaim_policy_and_invalidates_older_plans(simulate):
    async def test(user):
        volumes = user.fleet.kubernetes.objects[VOLUMES]
        stale = await (await user.open_planner()).plan_move(CLAIM, "lab-1")
        await user.start_volume_move()
        volumes[VOLUME_NAME]["spec"]["persistentVolumeReclaimPolicy"] = "Retain"
        await user.finish_volume()
        assert volumes[VOLUME_NAME]["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
        with pytest.raises(Refused):
            await user.submit(stale)

    simulate(test)


def test_restore_into_a_new_claim(simulate):
    async def test(user):
        await user.start_volume_backup()
        await user.finish_volume()
        await user.submit(await (await user.open_planner()).plan_restore(CLAIM, into="default/copy"))
        assert (await user.finish_volume()).phase is VolumePhase.SUCCEEDED
        assert len((await user.open_planner()).inventory.volumes) == len(user.fleet.list_files()) == 2

    simulate(test)


def test_previous_contents_are_protected_after_the_loss_of_the_new_node(simulate):
    async def test(user):
        await user.start_volume_restore("lab-3")
        await user.finish_volume()
        [previous] = user.fleet.unconfirmed
        await user.forget("lab-3")
        with pytest.raises(Refused):
            await user.confirm_volume()
        await user.settle_volume()
        assert user.fleet.newest.startswith(previous)

    simulate(test, servers=3)


def test_staged_copy_survives_the_loss_of_the_old_node(simulate):
    async def test(user):
        await user.start_volume_move()
        await user.reach("copy-changes")
        await user.forget("lab-2")
        await user.wait_for_volume_operations()
        [staged] = (path for path in user.fleet.list_files() if path.is_relative_to(user.get_node("lab-1").root))
        assert staged.parent.name in user.operations[-1].error

    simulate(test)


def test_shared_volume_continues_on_another_node(simulate):
    async def test(user):
        await user.start_volume_restore("lab-2")
        await user.reach("bind")
        await user.forget("lab-2")
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        await user.settle_volume()
        assert len(user.fleet.list_files()) == 1

    simulate(test, is_shared=True)


def test_no_backup_replaces_a_volume_that_moved_to_an_unreachable_node(simulate):
    async def test(user):
        await user.save_snapshot()
        await user.start_volume_move("lab-3")
        await user.settle_volume()
        await user.restore_newest()
        user.power_off("lab-3")
        assert CLAIM in await user.restore_missing()
        user.boot("lab-3")
        await user.settle()
        assert user.fleet.writer.node.name == "lab-3"

    simulate(test, servers=3)


def test_cluster_deletion_ends_a_move_and_keeps_the_data(simulate):
    async def test(user):
        files = user.fleet.list_files()
        await user.start_volume_move()
        await user.reach("stop-pods")
        await user.fleet.user.submit_intent(Intent(0.0))
        await user.wait_until(lambda: not user.fleet.read_cluster(), "the deletion")
        await user.fleet.advance_time(30.0)
        assert not user.manager.attempts
        assert files <= user.fleet.list_files()

    simulate(test)


def test_schedule_and_retention_continue_while_a_discard_waits(simulate):
    async def test(user):
        await user.start_volume_move()
        await user.finish_volume()
        user.power_off("lab-2")
        await user.confirm_volume()
        await user.apply(change_spec(user.read_spec(), backups={"volumes": {"interval": "5m", "retention": 1}}))
        await user.wait_until(lambda: any(item.is_finished for item in user.operations), "a backup", 5.0)
        await user.wait_until(lambda: sum(item.is_finished for item in user.operations) == 2, "two backups", 5.0)
        move, first, second = user.operations
        assert second.created_at - first.created_at >= 299
        [repository] = (await user.open_planner()).inventory.repositories
        kept = [second.backup.id, move.backup.id]  # an unfinished operation keeps its backup
        assert [backup.id for backup in repository.backups] == kept
        assert await user.fleet.controller.bucket.s3.list_names(f"{repository.path}/snapshots") == sorted(kept)

    simulate(test)


@pytest.mark.parametrize(("outages", "size", "succeeds"), [(5, 1, True), (6, 1, False), (2, 0, False)])
def test_transfer_survives_a_limited_number_of_outages(simulate, monkeypatch, outages, size, succeeds):
    run, runs = FakeRestic.run, count()

    async def test(user):
        async def disconnect(restic, *arguments):
            if next(runs) < outages:
                await asyncio.sleep(attempts.PATIENCE_SECONDS + 1)
                next(iter(user.manager.grants.values())).count_bytes(size)
                loop, agent = asyncio.get_running_loop(), restic.node.server
                loop.call_soon(agent.kill, context=Context())
                loop.call_later(0.5, agent.start, context=Context())
            return await run(restic, *arguments)

        monkeypatch.setattr(attempts, "PATIENCE_SECONDS", 10.0)
        monkeypatch.setattr(FakeRestic, "run", disconnect)
        await user.start_volume_backup()
        assert (await user.finish_volume()).phase is (VolumePhase.SUCCEEDED if succeeds else VolumePhase.FAILED)

    simulate(test)


def test_backups_take_turns_in_a_cluster_and_in_a_namespace(simulate, monkeypatch):
    async def test(user):
        started, release = [], asyncio.Event()

        async def block(runner):
            started.append(runner.operation.claim)
            await release.wait()
            return runner.operation

        monkeypatch.setattr(PhaseRunner, "run", block)
        monkeypatch.setattr(GroupRunner, "_back_up", GroupRunner._run_in_turn)
        [backup] = await user.plan_backup()
        for claim in ("a/one", "a/two", "b/one", "c/one"):
            await user.submit([replace(backup, id=claim, target=replace(backup.target, claim=claim))])
            await user.fleet.advance_time(1.0)
        assert started == ["a/one", "b/one"]
        release.set()
        await user.wait_for_volume_operations()
        assert [item.phase for item in user.operations] == [VolumePhase.SUCCEEDED] * 4

    simulate(test)


@pytest.mark.parametrize(
    ("later", "actions"), [("nothing", [VolumeAction.UNDO]), ("backup", [VolumeAction.RESTORE]), ("outage", [])]
)
def test_contents_of_a_missed_rollback_return_only_if_they_are_the_newest(simulate, later, actions):
    async def test(user):
        volume = (await user.open_planner()).inventory.find_volume(CLAIM)
        await user.start_volume_move("lab-3")
        failed = replace(await user.finish_volume(), phase=VolumePhase.FAILED, error="lab-2 was lost")
        if later == "backup":
            await user.start_volume_backup()
            await user.finish_volume()
        user.fleet.may_go_back = True
        user.power_off("lab-3")
        if later != "outage":
            await user.forget("lab-3")
        planner = await user.open_planner()
        inventory = replace(planner.inventory, volumes=(volume,), operations=(failed,))
        operations, _ = await plan_missing(replace(planner, inventory=inventory))
        assert [item.action for [item] in operations] == actions

    simulate(test, servers=3)


def test_move_to_a_lost_node_is_restored_from_its_final_backup(simulate):
    async def test(user):
        await user.start_volume_backup()
        await user.finish_volume()
        await user.start_volume_move("lab-3")
        move = await user.finish_volume()
        await user.settle_volume()
        await user.forget("lab-3")
        planner = await user.open_planner()
        [[restore]], _ = await plan_missing(planner)
        assert restore.backup.id == move.backup.id

        damaged = tuple(replace(item, is_suspect=True) for item in planner.inventory.repositories)
        [[restore]], _ = await plan_missing(
            replace(planner, inventory=replace(planner.inventory, repositories=damaged))
        )
        assert restore.backup.verified_at

    simulate(test, servers=3)


@pytest.mark.parametrize(("has_backup", "holders"), [(True, ["lab-3"]), (False, ["lab-1", "lab-3"])])
def test_only_a_user_binds_a_directory_that_may_be_outdated(simulate, has_backup, holders):
    async def test(user):
        if has_backup:
            await user.start_volume_backup()
            await user.finish_volume()
        [file] = user.fleet.list_files()
        path = file.parent.relative_to(user.get_node("lab-2").root)
        for name in holders:
            shutil.copytree(file.parent, user.get_node(name).root / path)
        await user.forget("lab-2")
        planner = await user.open_planner()
        operations, skipped = await plan_missing(planner)
        assert (operations, skipped[CLAIM].reason) == ([], Reason.VOLUME_LOCATION_UNCERTAIN)
        user.fleet.may_go_back = True
        await user.start_volume_move("lab-3")
        assert (await user.finish_volume()).action is VolumeAction.REBIND
        assert user.fleet.writer.node.name == "lab-3"

    simulate(test, servers=3)


def test_newer_contents_on_a_former_member_are_reported(simulate):
    async def test(user):
        await user.start_volume_restore("lab-3")
        restore = await user.finish_volume()
        await user.forget("lab-3")
        planner = await user.open_planner()
        del planner.access.members["lab-2"]
        operations, skipped = await plan_missing(planner)
        assert not operations
        assert restore.previous_copy in skipped[CLAIM].message
        assert f"--backup {restore.backup.id[:12]}`" in skipped[CLAIM].next_step

    simulate(test, servers=3)


@pytest.mark.parametrize("schedule", [False, {"retention": 1}])
def test_a_members_backups_replace_only_each_other(simulate, schedule):
    async def test(user):
        await user.start_volume_backup()
        original = (await user.finish_volume()).backup.id
        await user.apply(change_spec(user.read_spec(), backups={"volumes": schedule}))
        for _ in range(MEMBER_RETENTION + 1):
            [backup] = await user.plan_backup()
            await user.submit([replace(backup, tenant="shop", target=replace(backup.target, namespace_uid="uid"))])
            await user.finish_volume()
        [repository] = (await user.open_planner()).inventory.repositories
        *members, oldest = repository.backups
        assert [(item.is_from_member, item.namespace_uid) for item in members] == [(True, "uid")] * MEMBER_RETENTION
        assert oldest.id == original

    simulate(test)


def test_each_backup_of_a_group_records_whether_it_is_a_follow_up(simulate):
    async def test(user):
        await user.submit([replace(item, is_follow_up=item.is_partner) for item in await user.plan_backup()])
        await user.finish_volume()
        for record in (await user.open_planner()).inventory.repositories:
            is_partner = record.volume.claim != CLAIM
            assert [(item.is_from_member, item.is_follow_up) for item in record.backups] == [(is_partner, is_partner)]

    simulate(test, has_log=True)
