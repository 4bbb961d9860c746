"""Volume operations, agent upgrades and fleet CA rotations in `rollout status`, the dashboard and conflicts."""

import asyncio
import json
from dataclasses import replace

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import fleet_ca_pb2
from fairlead.api.v1.fleet_ca_pb2_grpc import FleetCaServiceStub
from fairlead_controller.api.views.activities import load_activity_messages
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.agent_upgrade import AgentUpgrade, UpgradeState
from fairlead_controller.model.operation import OperationKind, OperationState
from fairlead_controller.model.phased_operation import HALTED, PhasedOperation
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.api_server import open_user_channel
from fairlead_testing.controller.volume_world import DATA, World
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.identity import Role

UPGRADE = AgentUpgrade("id", "agent:2", {}, (), UpgradeState.RUNNING)


@pytest.fixture
def world(beside, monkeypatch, tmp_path):
    return World(beside, monkeypatch, tmp_path)


@pytest.fixture
def release_move(world, beside, fairlead, monkeypatch):
    """Start a move from lab-2 to lab-3, and return the function that lets it continue."""
    event = asyncio.Event()
    run = PhaseRunner.run

    async def wait_and_run(runner):
        await event.wait()
        return await run(runner)

    async def release():
        event.set()

    monkeypatch.setattr(PhaseRunner, "run", wait_and_run)
    assert fairlead("volume", "move", DATA.claim, "--to", "lab-3", "-y", "--no-wait").code == 0
    return lambda: beside.do(release())


def test_status_and_dashboard_list_the_activities_that_a_user_may_see(release_move, beside, fairlead):
    beside.store(lambda stored: stored.agent_upgrades.put(UPGRADE))
    move, upgrade = json.loads(fairlead("rollout", "status", "-o", "json").out)["activities"]
    assert (move["kind"], move["nodes"], upgrade["kind"]) == ("volume-change", ["lab-2", "lab-3"], "agent-upgrade")
    page = Pages(beside.server.deps).get_page(PageRequest("fleet", "", "", Role.VIEWER, ()))
    beside.do(page.fragments.cache.get())
    for text in (fairlead("rollout", "status").out, page.fragments.html_by_id["changes"]):
        assert move["message"] in text
        assert upgrade["message"] in text
    for allowed, kinds in (("lab", ["volume-change"]), ("other", [])):
        assert [item.kind for item in beside.do(load_activity_messages(beside.server.deps, "lab", [allowed]))] == kinds
    assert fairlead("volume", "undo", DATA.claim, "--cluster", "lab", "-y", "--no-wait").code == 0


@pytest.mark.parametrize(("errors", "code"), [({}, 0), ({"bind": Refused("No claim.")}, 1)])
def test_status_waits_for_a_move(release_move, world, fairlead, monkeypatch, errors, code):
    world.errors = errors
    monkeypatch.setattr("fairlead_cli.framework.volume_operations.print_err", lambda _: release_move())
    assert fairlead("rollout", "status", "--wait").code == code
    assert not any(item.is_running for item in world.list_operations())


def test_status_reports_a_failed_restore_instead_of_waiting_for_the_move(release_move, beside, fairlead, monkeypatch):
    def halt_restore(stored):
        [applied] = stored.operations.all()
        stored.operations.put(replace(applied, kind=OperationKind.RESTORE, state=OperationState.FAILED))
        phased = PhasedOperation(applied.id, OperationKind.RESTORE, HALTED, 1.0, 1.0)
        store_operations(stored, replace(stored.clusters.get("lab"), phased=phased))

    beside.store(halt_restore)
    monkeypatch.setattr("fairlead_cli.framework.volume_operations.print_err", pytest.fail)
    assert fairlead("rollout", "status", "--wait").code == 1


def test_agents_wait_for_a_move_and_only_force_rotates_the_fleet_ca(release_move, beside, fairlead):
    def list_busy(stored):
        busy = beside.server.deps.agent_upgrader.read_fleet(stored, frozenset()).busy
        return sorted(stored.nodes.get(node_id).name for node_id in busy)

    async def rotate(method, request):
        async with open_user_channel(beside.server) as channel:
            try:
                await getattr(FleetCaServiceStub(channel), method)(request)
            except AioRpcError as error:
                return from_rpc_error(error).reason
        return ""

    for method in ("RotateFleetCa", "ResumeFleetCaRotation", "UndoFleetCaRotation"):
        build_request = getattr(fleet_ca_pb2, f"{method}Request")
        assert beside.store(list_busy) == ["lab-2", "lab-3"]
        assert beside.do(rotate(method, build_request())) == "OPERATION_IN_PROGRESS"
        assert beside.do(rotate(method, build_request(force=True))) == ""
        assert beside.store(list_busy) == ["lab-1", "lab-2", "lab-3"]
        assert fairlead("rollout", "pause", "--fleet-ca").code == 0
