"""A server that was forgotten or replaced while it was down stops its components when it returns."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_agent.machine.view import FORMER_MEMBER_COMPONENTS
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_controller.api.actions.forget_node import RECONNECT_GRACE_SECONDS
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.restore.scenario import CALL_TIMEOUT_SECONDS, RestoreScenario, run_restore_scenario

pytestmark = pytest.mark.slow


async def forget(scenario: RestoreScenario, name: str) -> EtcdNode:
    scenario.power_off(name)
    await scenario.fleet.advance_time(RECONNECT_GRACE_SECONDS)
    request = nodes_pb2.ForgetNodeRequest(name=f"nodes/{name}")
    await scenario.create_stub(NodeServiceStub).ForgetNode(request, timeout=CALL_TIMEOUT_SECONDS)
    return scenario.get_node(name)


def list_running(node: EtcdNode) -> set[str]:
    return {item.component for item in node.server.engine.all() if item.status is not ContainerStatus.EXITED}


async def assert_stays_stopped(scenario: RestoreScenario, node: EtcdNode) -> None:
    """Check that everything stops, and that a reboot without the controller starts nothing."""
    await scenario.wait_until(lambda: not list_running(node), "the stop of all components")
    starts = {item.id: item.started_ms for item in node.server.engine.all()}
    scenario.fleet.controller.kill()
    node.server.reboot(1.0)
    await scenario.fleet.advance_time(30.0)
    assert {item.id: item.started_ms for item in node.server.engine.all()} == starts


def test_forgotten_worker_stops_its_components_and_pods(tmp_path: Path) -> None:
    async def test(scenario: RestoreScenario) -> None:
        node = await forget(scenario, "lab-2")
        scenario.boot("lab-2")
        engine = node.server.engine
        engine.add("pod", {"io.kubernetes.docker.type": "container"})
        files = set(node.server.host.files)
        await scenario.wait_until(
            lambda: engine.get_container("pod").status is ContainerStatus.EXITED, "the pod's stop"
        )
        await assert_stays_stopped(scenario, node)
        assert files <= set(node.server.host.files)

    run_restore_scenario(test, tmp_path, servers=2, control_planes=1)


def test_replaced_control_plane_node_stops_even_without_the_controller(tmp_path: Path) -> None:
    async def test(scenario: RestoreScenario) -> None:
        fleet, node = scenario.fleet, scenario.get_node("lab-1")
        scenario.power_off("lab-1")
        await fleet.advance_time(RECONNECT_GRACE_SECONDS)
        request = nodes_pb2.ReplaceNodeRequest(name="nodes/lab-1")
        await scenario.create_stub(NodeServiceStub).ReplaceNode(request, timeout=CALL_TIMEOUT_SECONDS)
        await scenario.wait_for_convergence()
        assert scenario.voters == ["lab-2", "lab-3", "lab-4"]
        objects, database = dict(fleet.objects.manifests), node.read_database()

        fleet.controller.kill()
        scenario.boot("lab-1")
        await fleet.advance_time(5.0)
        assert list_running(node).isdisjoint(FORMER_MEMBER_COMPONENTS)
        await fleet.advance_time(20.0)
        fleet.controller.start()
        await assert_stays_stopped(scenario, node)
        assert (fleet.objects.manifests, node.read_database()) == (objects, database)
        assert all(scenario.get_node(name).has_quorum() for name in scenario.voters)

    run_restore_scenario(test, tmp_path, servers=4, has_workers=False)


def test_forgotten_member_keeps_voting_until_etcd_has_removed_it(tmp_path: Path) -> None:
    async def test(scenario: RestoreScenario) -> None:
        scenario.power_off("lab-3")
        node = await forget(scenario, "lab-2")
        scenario.boot("lab-2")
        await scenario.fleet.advance_time(20.0)
        assert list_running(node) == {"etcd"}
        await scenario.wait_for_write()
        scenario.boot("lab-3")
        await scenario.wait_until(lambda: not list_running(node), "the stop of etcd")
        assert scenario.voters == ["lab-1", "lab-3"]

    run_restore_scenario(test, tmp_path)
