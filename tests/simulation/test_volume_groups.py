"""A pod with two claims. `VolumeFleet` checks that it never starts on contents from different instants."""

import asyncio
import shutil
from dataclasses import replace

import pytest

from fairlead_agent.volumes import backup_copies
from fairlead_controller.model.backups.volumes import BackupMethod, VolumePhase
from fairlead_controller.plan.operations.volume_groups import is_complete
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.planning.preview_warnings import list_warnings
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_testing.simulation.volumes.fleet import LOG_PATH, _VolumeAgent
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, LOG_CLAIM, PODS
from fairlead_testing.simulation.volumes.restic import DATA_FILE, FakeRestic
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.protocol.volumes import get_copy_path

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate(tmp_path):
    return lambda test: run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1, has_log=True), test, tmp_path)


async def back_up(user):
    await user.finish_volume()
    await user.start_volume_backup()
    await user.finish_volume()
    return {item.claim: item for item in user.operations}


def slow_down_copies(monkeypatch, suffix, seconds):
    def update(copy, is_frozen, original=backup_copies._BackupCopy.update):
        original(copy, is_frozen)
        copy.pass_seconds = seconds if copy.tree.source.name.endswith(suffix) else 0.0

    monkeypatch.setattr(backup_copies._BackupCopy, "update", update)


def test_lost_claims_return_together_and_one_alone_warns(simulate):
    async def test(user):
        await back_up(user)
        planner = await user.open_planner()
        for is_alone, claims in ((False, [LOG_CLAIM, CLAIM]), (True, [LOG_CLAIM])):
            group = await planner.plan_restore(LOG_CLAIM, is_alone=is_alone)
            assert [item.claim for item in group] == claims
            assert any([CLAIM in warning async for warning in list_warnings(planner, group)]) == is_alone
        await user.forget("lab-2")
        user.fleet.may_go_back = True
        await user.settle_volume()
        assert user.fleet.writer.node.name == "lab-1"

    simulate(test)


@pytest.mark.parametrize(("resource", "is_log_read_only"), [("statefulsets", False), ("deployments", True)])
def test_claims_without_a_pod_or_a_backup_are_grouped_by_their_workload(simulate, resource, is_log_read_only):
    async def test(user):
        await user.finish_volume()
        planner = await user.open_planner()
        [pod] = await planner.access.list_objects(PODS, "default")
        pod["spec"]["containers"][0]["volumeMounts"][1]["readOnly"] = is_log_read_only
        workload = {"metadata": {"namespace": "default", "name": "app"}, "spec": {"replicas": 0, "template": pod}}
        access = replace(planner.access, listings={(PODS, "default"): [], (resource, "default"): [workload]})
        planner = replace(planner, access=access, inventory=replace(planner.inventory, repositories=()))
        assert [item.claim for item in await planner.plan_move(CLAIM, "lab-1")] == [CLAIM, LOG_CLAIM]
        [backups] = await planner.plan_backups([CLAIM])
        assert [item.claim for item in backups] == ([CLAIM] if is_log_read_only else [CLAIM, LOG_CLAIM])

    simulate(test)


def test_stopped_workload_with_one_claim_does_not_split_the_group_of_the_backups(simulate):
    async def test(user):
        await back_up(user)
        planner = await user.open_planner()
        [pod] = await planner.access.list_objects(PODS, "default")
        pod["spec"]["volumes"].pop()
        workload = {"metadata": {"namespace": "default", "name": "tool"}, "spec": {"replicas": 0, "template": pod}}
        access = replace(planner.access, listings={(PODS, "default"): [], ("deployments", "default"): [workload]})
        [backups] = await replace(planner, access=access).plan_backups([CLAIM])
        assert [item.claim for item in backups] == [CLAIM, LOG_CLAIM]

    simulate(test)


def test_freeze_that_a_liveness_probe_forbids_is_not_attempted(simulate, monkeypatch):
    async def test(user):
        await user.finish_volume()
        slow_down_copies(monkeypatch, "", 13.0)
        assert not (await back_up(user))[CLAIM].error
        [container] = user.fleet.kubernetes.objects[PODS]["app"]["spec"]["containers"]
        container["livenessProbe"] = {"exec": {}, "periodSeconds": 2}
        before = set(user.fleet.controller.bucket.s3.files)
        monkeypatch.delattr(_VolumeAgent, "freeze")
        assert all("failureThreshold" in item.error for item in (await back_up(user)).values())
        assert user.fleet.controller.bucket.s3.files.keys() == before

    simulate(test)


def test_lone_backup_neither_expires_nor_replaces_a_complete_one(simulate, monkeypatch):
    async def test(user):
        complete = (await back_up(user))[LOG_CLAIM].backup
        await user.apply(change_spec(user.read_spec(), backups={"volumes": {"retention": 1}}))
        slow_down_copies(monkeypatch, "_data", 100.0)
        for _ in range(2):
            results = await back_up(user)
        assert (results[CLAIM].phase, results[LOG_CLAIM].phase) == (VolumePhase.FAILED, VolumePhase.SUCCEEDED)
        planner = await user.open_planner()
        backups = planner.inventory.list_backups(LOG_CLAIM)
        assert [is_complete(planner.inventory, item) for _, item in backups] == [False, True]
        assert (await planner.plan_restore(LOG_CLAIM))[0].backup == complete

    simulate(test)


def test_new_writer_during_the_freeze_repeats_the_backup(simulate, monkeypatch):
    async def test(user):
        frozen = []

        async def freeze_and_start_pod(agent, name, image, request, freeze=_VolumeAgent.freeze):
            await freeze(agent, name, image, request)
            frozen.append(len(request.uids))
            pods = user.fleet.kubernetes.objects[PODS]
            pods["late"] = {**pods["app"], "metadata": {"name": "late", "uid": "late"}}

        monkeypatch.setattr(_VolumeAgent, "freeze", freeze_and_start_pod)
        assert not (await back_up(user))[CLAIM].error
        assert frozen == [1, 2]

    simulate(test)


def test_unreadable_file_of_one_claim_records_no_backup(simulate, monkeypatch):
    async def fail_to_read(restic, name, image, request, directory, run=FakeRestic.run):
        result = await run(restic, name, image, request, directory)
        result.code = 3 if "_log" in directory else 0
        return result

    async def test(user):
        monkeypatch.setattr(FakeRestic, "run", fail_to_read)
        assert all(item.error for item in (await back_up(user)).values())
        assert not any("/snapshots/" in name for name in user.fleet.controller.bucket.s3.files)

    simulate(test)


def test_move_is_rolled_back_if_a_copy_differs(simulate, monkeypatch):
    async def damage(restic, name, image, request, directory, run=FakeRestic.run):
        result = await run(restic, name, image, request, directory)
        if "_log.staged" in directory:
            (restic.node.resolve(directory) / DATA_FILE).write_text("other")
        return result

    async def test(user):
        monkeypatch.setattr(FakeRestic, "run", damage)
        await user.start_volume_move()
        await user.finish_volume()
        assert [item.failed_phase for item in user.operations] == [VolumePhase.COPY_CHANGES] * 2

    simulate(test)


def test_loss_of_one_staged_copy_rolls_back_the_installed_one(simulate, monkeypatch):
    async def test(user):
        async def lose_log(runner, operation, install=PhaseRunner._install):
            if operation.claim == LOG_CLAIM:
                shutil.rmtree(user.get_node("lab-2").resolve(get_copy_path(LOG_PATH, operation.incoming_copy)))
            await install(runner, operation)

        async def delay_data(runner, operation, roll_back=PhaseRunner._roll_back):
            await asyncio.sleep(5 if operation.claim == CLAIM else 0)
            return await roll_back(runner, operation)

        monkeypatch.setattr(PhaseRunner, "_install", lose_log)
        monkeypatch.setattr(PhaseRunner, "_roll_back", delay_data)
        await user.start_volume_restore("lab-2")
        user.fleet.may_go_back = False
        assert (await user.finish_volume()).failed_phase is VolumePhase.INSTALL
        assert await user.restore_missing() == {}

    simulate(test)


@pytest.mark.parametrize("is_log_lost", [False, True])
def test_undo_warns_if_a_partner_has_no_previous_contents(simulate, is_log_lost):
    async def test(user):
        await user.start_volume_restore("lab-2")
        await user.wait_for_volume_operations()
        planner = await user.open_planner()
        if is_log_lost:  # The restore found no directory to keep.
            operations = [
                replace(item, has_previous=False, phase=VolumePhase.SUCCEEDED) if item.claim == LOG_CLAIM else item
                for item in planner.inventory.operations
            ]
            planner = replace(planner, inventory=replace(planner.inventory, operations=tuple(operations)))
        group = await planner.plan_undo(CLAIM)
        assert any([LOG_CLAIM in warning async for warning in list_warnings(planner, group)]) is is_log_lost

    simulate(test)


def test_restore_of_a_live_or_damaged_backup_warns(simulate):
    async def test(user):
        await back_up(user)
        planner = await user.open_planner()
        group = await planner.plan_restore(CLAIM)
        live = [replace(item, backup=replace(item.backup, method=BackupMethod.LIVE)) for item in group]
        assert [warning async for warning in list_warnings(planner, group)] == []
        assert len([warning async for warning in list_warnings(planner, live)]) == len(group)
        partial = [replace(item, skips_damaged=True) for item in group]
        assert len([warning async for warning in list_warnings(planner, partial)]) == 1

    simulate(test)
