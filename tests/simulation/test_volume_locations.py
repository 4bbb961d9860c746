"""The disks decide where a volume's newest contents are. `VolumeFleet` checks on which rows the pod starts."""

import asyncio
import shutil
from contextvars import Context
from dataclasses import replace
from itertools import count

import pytest
from grpc.aio import AioRpcError

from fairlead_agent.volumes.generations import write_generation
from fairlead_controller.model.backups.volumes import VolumeAction, VolumePhase
from fairlead_controller.volumes.cluster.objects import RESET_ANNOTATION, build_claim, build_volume
from fairlead_controller.volumes.execution import survey
from fairlead_controller.volumes.expiry.deletion_policy import DeletionPolicy, UnusedCause
from fairlead_controller.volumes.planning.missing_volumes import plan_missing
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.user import CLUSTER
from fairlead_testing.simulation.volumes.fleet import VOLUME_PATH
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, LOG_CLAIM, VOLUMES
from fairlead_testing.simulation.volumes.restic import DATA_FILE
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate(tmp_path):
    def run(test, servers=2, has_log=False):
        run_scenario(lambda: VolumeScenario(tmp_path, servers, 1, 1, has_log=has_log), test, tmp_path)

    return run


def leave_outdated_directory(user, node):
    """Create what a lost server brings back when it rejoins."""
    (directory := user.get_node(node).resolve(VOLUME_PATH)).mkdir(parents=True)
    (directory / DATA_FILE).write_bytes(b"outdated")
    return directory


async def run_surveys(user, monkeypatch):
    await user.open_planner()  # without a storage add-on, only known volumes start a survey
    monkeypatch.setattr(survey.Survey, "is_current", lambda *_: False)
    await user.fleet.advance_time(95.0)


@pytest.mark.parametrize("has_s3", [False, True])
@pytest.mark.parametrize("has_log", [False, True])
def test_lost_volume_without_a_backup_starts_empty_only_on_request(simulate, has_s3, has_log):
    claims = [CLAIM, LOG_CLAIM] if has_log else [CLAIM]

    async def plan(user, empty_claims):
        return await plan_missing(await user.manager.open_planner(CLUSTER, has_s3), empty_claims=empty_claims)

    async def test(user):
        if not has_s3:
            user.fleet.controller.bucket = None
        assert await plan(user, claims) == ([], {}), "a volume that exists is never emptied"
        user.power_off("lab-2")
        await user.fleet.advance_time(90.0)
        groups, skipped = await plan(user, claims)
        assert (groups, skipped[CLAIM].reason) == ([], Reason.NODE_AWAY)

        await user.forget("lab-2")
        await user.fleet.advance_time(30.0)
        groups, skipped = await plan(user, ())
        assert (groups, skipped[CLAIM].reason) == ([], Reason.VOLUME_BACKUP_NOT_FOUND)
        [group], _ = await plan(user, claims)
        await user.submit(group)
        await user.wait_for_volume_operations()

        assert [item.phase for item in user.operations] == [VolumePhase.SUCCEEDED] * len(claims)
        directory = user.get_node("lab-1").resolve(VOLUME_PATH)
        assert (list(directory.iterdir()), directory.stat().st_mode & 0o777) == ([], 0o777)
        assert {volume.node for volume in (await user.manager.refresh(CLUSTER)).volumes} == {"lab-1"}
        assert await plan(user, claims) == ([], {})
        for path in user.fleet.paths:  # the simulated pod requires its file
            (user.get_node("lab-1").resolve(path) / DATA_FILE).touch()
        user.fleet.may_go_back = True

    simulate(test, has_log=has_log)


def test_volume_that_starts_empty_never_expires_the_backups_in_a_detached_bucket(simulate):
    async def test(user):
        await user.start_volume_backup()
        original = await user.finish_volume()
        bucket = user.fleet.controller.bucket
        user.fleet.controller.bucket = None
        await user.forget("lab-2")
        await user.fleet.advance_time(120.0)
        planner = await user.manager.open_planner(CLUSTER, False)
        [group], _ = await plan_missing(planner, ignores_unreachable=True, empty_claims=[CLAIM])
        assert group[0].starts_empty
        await user.submit(group)
        await user.wait_for_volume_operations()
        (user.get_node("lab-1").resolve(VOLUME_PATH) / DATA_FILE).touch()
        user.fleet.may_go_back = True

        user.fleet.controller.bucket = bucket
        await user.start_volume_backup()
        latest = await user.finish_volume()

        inventory = (await user.open_planner()).inventory
        backups = {record.path: [backup.id for backup in record.backups] for record in inventory.repositories}
        assert latest.repository != original.repository, "retention applies to one repository"
        assert backups == {original.repository: [original.backup.id], latest.repository: [latest.backup.id]}
        policy = DeletionPolicy(CLUSTER, True, inventory, latest.lineage, 0.0, 0.0)
        causes = {record.path: policy.find_cause(record) for record in inventory.repositories}
        assert causes == {original.repository: UnusedCause.EARLIER_VOLUME, latest.repository: None}
        [restore] = await (await user.open_planner()).plan_restore(CLAIM, original.backup.id)
        assert restore.repository == original.repository

        for volume in user.fleet.kubernetes.objects[VOLUMES].values():  # as after an etcd restore
            del volume["metadata"]["annotations"][RESET_ANNOTATION]
        assert (await user.plan_backup())[0].repository == latest.repository
        policy = replace(policy, inventory=(await user.open_planner()).inventory)
        assert {record.path: policy.find_cause(record) for record in inventory.repositories} == causes

        await user.submit([restore])
        await user.wait_for_volume_operations()
        restored = await (await user.manager.require_catalog()).read(original.repository)
        assert restored.backups[0].restored_generation == restore.installed_generation > 0

    simulate(test)


def list_recoveries(user):
    return [item for item in user.operations if item.action is VolumeAction.RECOVERY and not item.is_finished]


@pytest.mark.matrix
@pytest.mark.parametrize("step", range(28))
@pytest.mark.parametrize("action", ["move", "restore"])
def test_controller_backup_from_before_the_operation_is_enough(simulate, action, step):
    async def test(user):
        steps = count()
        is_lost = asyncio.Event()

        def lose_controller(node):
            if next(steps) == step:
                asyncio.get_running_loop().call_soon(user.fleet.controller.kill, context=Context())
                is_lost.set()

        await user.start_volume_backup()
        await user.finish_volume()
        await user.save_backup()
        await getattr(user, f"start_volume_{action}")()
        user.fleet.on_step = lose_controller
        await user.wait_until(lambda: is_lost.is_set() or not user.operations[-1].is_running, "the step")
        user.fleet.on_step = lambda node: None
        await user.restore_controller()
        await user.settle()
        if len(user.fleet.list_files()) > 1:
            await user.wait_until(lambda: list_recoveries(user), "a survey", 1.0)
            await user.settle_volume()
        assert len(user.fleet.list_files()) == 1

    simulate(test, has_log=True)


@pytest.mark.parametrize("is_surveyed", [True, False])
def test_etcd_restore_does_not_bind_the_directory_of_a_returned_server(simulate, monkeypatch, is_surveyed):
    async def test(user):
        await user.save_snapshot()
        await user.start_volume_move("lab-1")
        await user.settle_volume()
        monkeypatch.setattr(survey, "may_have_volumes", lambda *_: is_surveyed)
        monkeypatch.setattr(survey.Survey, "is_current", lambda *_: False)
        outdated = leave_outdated_directory(user, "lab-2")
        if is_surveyed:
            await user.wait_until(lambda: list_recoveries(user), "a survey", 1.0)
        await user.restore_newest()
        assert not outdated.exists()
        assert b"outdated" in {path.read_bytes() for path in user.fleet.list_files()}
        await user.settle()
        assert user.fleet.writer.node.name == "lab-1"

    simulate(test)


@pytest.mark.parametrize("has_restored_etcd", [False, True])
@pytest.mark.parametrize("command", ["confirm", "undo"])
def test_commands_find_the_copy_of_a_returned_server_before_the_next_survey(
    simulate, monkeypatch, command, has_restored_etcd
):
    async def test(user):
        await user.save_snapshot()
        await user.start_volume_move("lab-1")
        await user.settle_volume()
        monkeypatch.setattr(survey, "may_have_volumes", lambda *_: False)  # no periodic survey gets there first
        leave_outdated_directory(user, "lab-2")
        if has_restored_etcd:
            await user.restore_newest()
            await user.settle()

        preview = await user.request_volume(command, validate_only=True)
        assert b"outdated" in {path.read_bytes() for path in user.fleet.list_files()}
        user.fleet.may_go_back = command == "undo"
        await user.request_volume(command, preview_token=preview.token)
        await user.finish_volume()

        if command == "undo":
            assert user.fleet.newest.startswith(b"outdated")
            return
        assert [path.read_bytes() for path in user.fleet.list_files()] == [user.fleet.newest]
        with pytest.raises(AioRpcError) as refusal:
            await user.request_volume("undo")
        assert from_rpc_error(refusal.value).reason == Reason.NO_RESTORE

    simulate(test)


@pytest.mark.parametrize("choice", ["lab-1", "lab-2"])
def test_user_chooses_between_diverged_directories(simulate, choice):
    async def test(user):
        await user.save_snapshot()
        await user.start_volume_move("lab-1")
        await user.finish_volume()
        await user.restore_newest()
        user.fleet.may_go_back = True
        leave_outdated_directory(user, "lab-2")
        await user.fleet.advance_time(65.0)
        assert (await user.manager.get_inventory(CLUSTER)).misplaced == (CLAIM,)
        await user.start_volume_move("lab-1")
        await user.reach("bind")
        await user.cancel_volume()  # must not turn the outdated directory into the newest
        await user.finish_volume()
        assert (await user.restore_missing())[CLAIM].reason == Reason.VOLUME_LOCATION_UNCERTAIN
        with pytest.raises(Refused):
            await user.confirm_volume()
        await user.start_volume_move(choice)
        await user.finish_volume()
        assert user.fleet.newest.startswith(b"outdated") == (choice == "lab-2")
        assert await user.restore_missing() == {}

    simulate(test)


def test_move_sets_aside_an_outdated_directory_and_never_binds_one(simulate):
    async def test(user):
        leave_outdated_directory(user, "lab-3")
        await user.start_volume_move("lab-3")
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        assert b"outdated" in {path.read_bytes() for path in user.fleet.list_files()}
        await user.forget("lab-3")
        leave_outdated_directory(user, "lab-1")
        with pytest.raises(Refused) as caught:
            await user.start_volume_move("lab-1")
        assert caught.value.reason == Reason.VOLUME_LOCATION_UNCERTAIN

    simulate(test, servers=3)


def test_confirming_a_move_keeps_the_copy_of_a_returned_server(simulate):
    async def test(user):
        leave_outdated_directory(user, "lab-1")
        await user.start_volume_move("lab-1")
        await user.wait_until(lambda: list_recoveries(user), "a survey", 1.0)
        for is_kept in (True, False):
            await user.confirm_volume()
            await user.finish_volume()
            assert (b"outdated" in {path.read_bytes() for path in user.fleet.list_files()}) == is_kept

    simulate(test)


def test_lost_node_does_not_bring_back_rejected_contents(simulate):
    async def test(user):
        backups = []
        for _ in range(2):
            await user.finish_volume()
            await user.start_volume_backup()
            backups.append((await user.finish_volume()).backup)
        user.fleet.may_go_back = True
        await user.submit(await (await user.open_planner()).plan_restore(CLAIM, backups[0].id))
        await user.settle_volume()
        await user.forget("lab-2")
        user.power_off("lab-3")
        assert (await user.restore_missing())[CLAIM].reason == Reason.NODE_AWAY
        [[restore]], _ = await plan_missing(await user.open_planner(), ignores_unreachable=True)
        assert restore.backup.id == backups[0].id

    simulate(test, servers=3)


@pytest.mark.parametrize("is_moved", [False, True])
def test_survey_ignores_a_users_copy_beside_the_directory(simulate, monkeypatch, is_moved):
    async def test(user):
        if is_moved:
            await user.start_volume_move("lab-1")
        await user.settle_volume()
        directory = user.fleet.writer.node.resolve(VOLUME_PATH)
        shutil.copytree(directory, f"{directory}{'.bak' if is_moved else '-old'}")
        await run_surveys(user, monkeypatch)
        assert directory.exists()
        assert (await user.manager.get_inventory(CLUSTER)).misplaced == ()

    simulate(test)


def test_survey_keeps_the_same_path_of_another_claim(simulate, monkeypatch):
    async def test(user):
        await user.finish_volume()
        directory = leave_outdated_directory(user, "lab-1")
        [original] = (await user.open_planner()).inventory.volumes
        clone = replace(original, claim="default/clone", name="clone", node="lab-1")
        kubernetes = user.fleet.kubernetes
        kubernetes.create(VOLUMES, build_volume(clone, kubernetes.create(CLAIMS, build_claim(clone))))
        await run_surveys(user, monkeypatch)
        assert directory.exists()
        assert user.get_node("lab-2").resolve(VOLUME_PATH).exists()
        assert (await user.manager.get_inventory(CLUSTER)).misplaced == ()

    simulate(test)


def test_survey_leaves_the_copies_of_another_clusters_operation(simulate, monkeypatch):
    async def test(user):
        await user.start_volume_move("lab-1")
        foreign = replace(await user.finish_volume(), cluster="original")
        rows = {foreign.id: foreign}
        user.fleet.database.now(lambda stored: stored.volume_operations.tables.volume_operations.update(rows))
        user.get_node("lab-1").resolve(get_copy_path(VOLUME_PATH, foreign.incoming_copy)).mkdir()
        await run_surveys(user, monkeypatch)
        assert user.operations == ()

    simulate(test)


def test_confirm_keeps_a_newer_copy_on_an_unreachable_node(simulate, monkeypatch):
    async def test(user):
        await user.finish_volume()
        (newer := user.get_node("lab-3").resolve(get_copy_path(VOLUME_PATH, "before-1"))).mkdir(parents=True)
        write_generation(newer, 5)
        await run_surveys(user, monkeypatch)
        user.power_off("lab-3")
        with pytest.raises(Unreachable):
            await user.confirm_volume()

    simulate(test, servers=3)
