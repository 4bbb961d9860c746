"""No command removes a node that a volume move uses, and no move prevents the repair of a lost node."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import nodes_pb2, rollbacks_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.plan.placement.outages import GRACE_SECONDS
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, run_scenario
from fairlead_testing.simulation.upgrade.scenario import NEW, change_spec
from fairlead_testing.simulation.volumes.kubernetes import CLAIM
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow
SOURCE = "nodes/lab-2"


@pytest.fixture
def simulate(tmp_path):
    def run(test, servers=2):
        run_scenario(lambda: VolumeScenario(tmp_path, servers, 1, 1), test, tmp_path)

    return run


@pytest.fixture
def staged(monkeypatch):
    """An event until which moves stay in the phase `stage`."""
    event = asyncio.Event()
    stage = PhaseRunner._stage

    async def wait_and_stage(*arguments):
        await event.wait()
        return await stage(*arguments)

    monkeypatch.setattr(PhaseRunner, "_stage", wait_and_stage)
    return event


async def select_workers(user, half):
    """Apply a spec that selects lab-2 with "yes", and excludes it with "no"."""
    await user.apply(change_spec(user.read_spec(), workers={"match": {"half": half}}))


def is_source_claimed(user):
    node_id = user.get_node("lab-2").server.identity.node_id
    return user.fleet.database.now(lambda stored: stored.claims.get(node_id)) is not None


def start_leaving(user):
    """Store the state of a removal that was accepted before the move."""
    user.fleet.database.now(lambda stored: stored.nodes.put(replace(stored.nodes.get_by_name("lab-2"), leaves=True)))
    user.fleet.controller.subsystems.deps.reconciler.wake("lab")


def test_every_command_that_would_disturb_a_move_is_refused(simulate, staged):
    async def test(user):
        # Revision 2 selects the source by a label that the source then loses.
        await user._call(NodeServiceStub, "LabelNode", nodes_pb2.LabelNodeRequest(name=SOURCE, labels={"old": "yes"}))
        await user.apply(change_spec(user.read_spec(), workers={"match": {"old": "yes"}}))
        await user._call(RollbackServiceStub, "UndoRollout", rollbacks_pb2.UndoRolloutRequest(cluster=CLUSTER_NAME))
        await select_workers(user, "yes")
        await user._call(NodeServiceStub, "LabelNode", nodes_pb2.LabelNodeRequest(name=SOURCE, remove_labels=["old"]))
        await user.settle()
        await user.start_volume_move()
        label = nodes_pb2.LabelNodeRequest(name=SOURCE, labels={"half": "no"})
        undo = rollbacks_pb2.UndoRolloutRequest(cluster=CLUSTER_NAME, revision=2)
        for command in (
            lambda: select_workers(user, "no"),
            lambda: user._call(NodeServiceStub, "RemoveNode", nodes_pb2.RemoveNodeRequest(name=SOURCE)),
            lambda: user._call(NodeServiceStub, "LabelNode", label),
            lambda: user._call(RollbackServiceStub, "UndoRollout", undo),
            lambda: user.replace_node("lab-2"),
            user.start_upgrade,
            user.start_conversion,
        ):
            with pytest.raises(AioRpcError) as refusal:
                await command()
            assert from_rpc_error(refusal.value).reason == Reason.OPERATION_IN_PROGRESS
        await user.apply_urgently()
        staged.set()
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        await user.settle()

    simulate(test)


def test_leaving_node_stays_until_its_volume_has_moved(simulate, staged):
    async def test(user):
        await user.start_volume_move()
        start_leaving(user)
        await user.fleet.advance_time(30.0)
        assert is_source_claimed(user)
        assert user.get_node("lab-2").server.engine.runs("kubelet")
        staged.set()
        assert (await user.finish_volume()).phase is VolumePhase.AWAIT_CONFIRMATION
        await user.wait_until(lambda: not is_source_claimed(user), "the removal", 0.5)

    simulate(test)


def test_only_a_user_gives_up_the_unreachable_source_of_a_move(simulate, staged):
    async def test(user):
        await user.start_volume_move()
        start_leaving(user)
        user.power_off("lab-2")
        await user.fleet.advance_time(2 * GRACE_SECONDS)
        assert is_source_claimed(user)
        await user.forget("lab-2")
        staged.set()
        await user.wait_for_volume_operations()

    simulate(test)


def test_volume_cannot_move_to_a_node_that_the_spec_excludes(simulate):
    async def test(user):
        move = await (await user.open_planner()).plan_move(CLAIM, "lab-3")
        await select_workers(user, "yes")
        with pytest.raises(Refused):
            await user.submit(move)

    simulate(test, servers=3)


def test_target_that_has_just_failed_can_be_replaced(simulate, staged):
    async def test(user):
        await user.start_volume_move("lab-3")
        user.power_off("lab-3")
        request = nodes_pb2.ReplaceNodeRequest(name="nodes/lab-3", successor=SOURCE)
        await user._call(NodeServiceStub, "ReplaceNode", request, Reason.NODE_CONNECTED)
        staged.set()
        assert (await user.finish_volume()).phase is VolumePhase.FAILED

    simulate(test, servers=3)


def test_upgrade_holds_its_nodes_against_a_spec_but_not_against_its_rollback(simulate):
    async def test(user):
        await user._call(NodeServiceStub, "LabelNode", nodes_pb2.LabelNodeRequest(name=SOURCE, labels={"old": "yes"}))
        all_workers = user.read_spec()
        await user.apply(change_spec(all_workers, workers={"match": {"old": "yes"}}))
        await user.settle()
        await user.apply(change_spec(all_workers, kubernetes=NEW))
        await user.pause()
        await user._call(NodeServiceStub, "LabelNode", nodes_pb2.LabelNodeRequest(name=SOURCE, remove_labels=["old"]))
        with pytest.raises(AioRpcError) as refusal:
            await select_workers(user, "no")
        assert from_rpc_error(refusal.value).reason == Reason.OPERATION_IN_PROGRESS
        await user.undo_upgrade()
        await user.wait_until(lambda: not is_source_claimed(user), "the removal", 0.5)

    simulate(test)


def test_restore_finishes_without_the_lost_target_of_a_move(simulate, staged):
    async def test(user):
        await user.save_snapshot()
        await user.start_volume_move("lab-3")
        user.power_off("lab-3")
        await user.restore_newest()
        await user.forget("lab-3")
        staged.set()
        assert (await user.finish_volume()).phase is VolumePhase.FAILED

    simulate(test, servers=3)
