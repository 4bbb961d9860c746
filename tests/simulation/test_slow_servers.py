"""Operations on a slow server take longer and do not fail. Real faults are still reported in the usual time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import certificates_pb2, nodes_pb2, reboots_pb2
from fairlead.api.v1.certificates_pb2_grpc import CertificateServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.reboots_pb2_grpc import RebootServiceStub
from fairlead_agent.effects import HostFailure, ProbeResult
from fairlead_agent.inspection.host_inspection import TIMEOUT_SECONDS, StepRunner
from fairlead_agent.inspection.response import InspectionResponder
from fairlead_controller.api.actions import live_objects
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.plan.catalog import SCHEDULER
from fairlead_controller.plan.desired.connectivity_checks import DNS
from fairlead_controller.plan.placement.quorum import find_stop_blocker
from fairlead_testing.agent.fake_host import FakeConnectivityChecker
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.mixed.fleet import MixedFleet
from fairlead_testing.simulation.process import use_process_clocks
from fairlead_testing.simulation.restore import scenario as scenarios
from fairlead_testing.simulation.restore.scenario import CLUSTER, CLUSTER_NAME
from fairlead_testing.simulation.schedule import Schedule
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.scenario import NEW, UpgradeScenario, change_spec
from fairlead_wire.errors import Overdue
from fairlead_wire.protocol.assignment import Question
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.inspection import InspectHost, Inspection
from fairlead_wire.reasons import Reason

slow = pytest.mark.slow
Setup = Callable[[SimulatedServer, Path], None]


@pytest.fixture(autouse=True)
def patient_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scenarios, "TIMEOUT_SECONDS", 900.0)


@dataclass
class SettlingNetwork(FakeConnectivityChecker):
    """A pod network that works only `seconds` after its first check, by the server's clock."""

    seconds: float = 0.0
    _works_at: float | None = None

    async def run_checks(self, checks: Sequence[Question]) -> Mapping[str, ProbeResult]:
        now = asyncio.get_running_loop().time()
        self._works_at = self._works_at or now + self.seconds
        return {check.name: ProbeResult(now >= self._works_at, "no response") for check in checks}


def set_work_seconds(server: SimulatedServer, factor: float) -> None:
    """Give the server's work its usual durations, multiplied by `factor`."""

    async def inspect(request: InspectHost) -> Inspection:
        if not server.loop.view.assignment.tasks:
            raise HostFailure("a simulated server cannot pass the checks for joining")
        steps = StepRunner(TIMEOUT_SECONDS)
        facts = await steps.run_step("facts", asyncio.sleep(3 * factor, server.facts), Facts(""))
        return Inspection(facts, gaps=steps.list_failures())

    server.inspector = InspectionResponder(inspect, server.wall)
    server.checker = SettlingNetwork(seconds=8 * factor)
    server.probe_seconds = 0.5 * factor


def slow_clock(server: SimulatedServer, directory: Path) -> None:
    server.clock_slowdown = 8
    set_work_seconds(server, 1)


def starve(server: SimulatedServer, directory: Path) -> None:
    server.proc = directory / "proc"
    (server.proc / "pressure").mkdir(parents=True)
    (server.proc / "pressure/io").write_text("some avg10=85.00 avg60=80.00 avg300=70.00 total=1\n")
    server.slowness = 8
    set_work_seconds(server, 8)


class Scenario(UpgradeScenario):
    """A cluster that supports every operation."""

    def _create_fleet(self, schedule: Schedule, directory: Path) -> MixedFleet:
        return MixedFleet(schedule, TableStore(), directory=directory)

    @property
    def now(self) -> float:
        return asyncio.get_running_loop().time()

    @property
    def reachable(self) -> frozenset[str]:
        return self.fleet.controller.subsystems.deps.sessions.get_reachable_ids()

    async def wait_for_operation(self) -> Operation:
        return await self.wait_for_end(self.fleet.checker.operation().id)

    async def assert_success(self) -> None:
        operation = await self.wait_for_operation()
        assert operation.state is OperationState.SUCCEEDED, operation.error

    async def change_scheduler(self) -> None:
        self.intent = change_spec(self.intent, components={SCHEDULER: {"args": {"v": "3"}}})
        await self.fleet.user.submit_intent(self.intent)

    async def reboot(self) -> None:
        request = reboots_pb2.RebootNodesRequest(names=["nodes/lab-1"], allow_outage=True, request_id=self._next_id())
        await self._call(RebootServiceStub, "RebootNodes", request)

    async def rotate(self) -> None:
        request = certificates_pb2.RotateKeysRequest(cluster=CLUSTER_NAME, request_id=self._next_id())
        await self._call(CertificateServiceStub, "RotateKeys", request)

    async def list_failed_checks(self) -> set[str]:
        request = nodes_pb2.CheckNodesRequest(names=["nodes/lab-1"])
        [check] = (await self._call(NodeServiceStub, "CheckNodes", request)).checks
        return {finding.check for finding in check.findings}

    async def mark_as_slow(self, name: str) -> None:
        """Let the controller count a node as slow for two minutes."""
        deps = self.fleet.controller.subsystems.deps
        state = await deps.reconciler.read_state(self.fleet.read_cluster())
        deps.sessions._slow.add(next(node.id for node in state.fleet.nodes if node.name == name))

    async def freeze_components(self, server: SimulatedServer) -> None:
        """Let the server's probes time out, and return when its components are reported as unhealthy."""
        server.probe_seconds = 1000
        await self.fleet.advance_time(25)
        assert not any(health.healthy for health in server.loop.view.health.values())


def run(
    test: Callable[[Scenario], Awaitable[None]],
    directory: Path,
    setup: Setup = lambda server, directory: None,
    servers: int = 2,
    control_planes: int = 1,
) -> None:
    """Create a cluster whose first server `setup` has changed, and run a test on it."""

    def create() -> Scenario:
        scenario = Scenario(directory, servers, control_planes, seed=1)
        use_process_clocks()
        setup(scenario.fleet.servers[0], directory)
        return scenario

    scenarios.run_scenario(create, test, directory)


@pytest.mark.parametrize("setup", [slow_clock, starve])
def test_slow_server_is_created_checked_and_changed(setup: Setup, tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()
        assert not {"reachable", "inspection"} & await scenario.list_failed_checks()
        await scenario.change_scheduler()
        await scenario.assert_success()

    run(test, tmp_path, setup)


@slow
@pytest.mark.parametrize("setup", [slow_clock, starve])
def test_slow_server_is_upgraded_rebooted_and_restored(setup: Setup, tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()
        for start in (scenario.upgrade, scenario.reboot, scenario.rotate):
            await start()
            await scenario.assert_success()
        await scenario.assert_version(NEW)
        await scenario.restore(await scenario.create_snapshot())
        await scenario.assert_success()

    run(test, tmp_path, setup)


@pytest.mark.parametrize(("setup", "expected"), [(starve, "succeeded"), (lambda server, directory: None, "failed")])
def test_start_timeout_is_extended_only_on_an_overloaded_server(setup: Setup, expected: str, tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()
        scenario.fleet.servers[0].start_seconds = 200
        await scenario.change_scheduler()
        assert (await scenario.wait_for_operation()).state == expected

    run(test, tmp_path, setup, servers=1)


def test_starved_agent_stays_reachable_while_its_connection_is_open(tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        link = scenario.fleet.servers[0].link
        link.cut()  # Nothing arrives, and the connection does not break.
        await scenario.fleet.advance_time(60)
        assert len(scenario.reachable) == 1
        link.break_connections(0.0, 0.0)
        await scenario.fleet.advance_time(2)
        assert not scenario.reachable

    run(test, tmp_path, starve, servers=1)


def test_failed_server_with_a_slow_clock_is_soon_unreachable(tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        scenario.lose_server("lab-1")
        await scenario.fleet.advance_time(22)
        assert not scenario.reachable

    run(test, tmp_path, slow_clock, servers=1)


def test_slow_server_does_not_hide_a_broken_pod_network_on_another(tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()
        scenario.fleet.servers[1].loop._worker.checker.silent[DNS] = "no response"
        await scenario.fleet.advance_time(20)
        await scenario.fleet.user.submit_intent(scenario.intent)
        operation = await scenario.wait_for_operation()
        assert operation.state is OperationState.FAILED
        assert operation.ended_at - operation.created_at < 30

    run(test, tmp_path, starve)


def test_component_that_responds_slowly_stays_healthy(tmp_path: Path) -> None:
    """The server is not overloaded. The kubelet's probe, for example, also waits for another server."""

    async def test(scenario: Scenario) -> None:
        server = scenario.fleet.servers[0]
        server.probe_seconds = 8
        for _ in range(40):
            await scenario.fleet.advance_time(1)
            assert all(health.healthy for health in server.loop.view.health.values())

    run(test, tmp_path, servers=1)


@pytest.mark.parametrize("command", ["upgrade", "rotate", pytest.param("reboot", marks=slow)])
def test_request_waits_for_briefly_unhealthy_components(command: str, tmp_path: Path) -> None:
    control_planes = 3 if command == "reboot" else 1

    async def test(scenario: Scenario) -> None:
        server = scenario.fleet.servers[-1]
        await scenario.freeze_components(server)
        asyncio.get_running_loop().call_later(10, setattr, server, "probe_seconds", 0)
        await getattr(scenario, command)()
        assert scenario.fleet.read_cluster().rolling is not None

    run(test, tmp_path, servers=control_planes, control_planes=control_planes)


def test_frozen_components_of_an_overloaded_server_are_soon_unhealthy(tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()
        await scenario.freeze_components(scenario.fleet.servers[0])

    run(test, tmp_path, starve, servers=1)


def test_slow_worker_does_not_extend_the_listing_of_objects(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_objects, "run_on_control_plane", lambda *arguments: asyncio.Event().wait())

    async def test(scenario: Scenario) -> None:
        for slow_name, is_extended in (("lab-2", False), ("lab-1", True)):
            await scenario.mark_as_slow(slow_name)
            started_at = scenario.now
            with pytest.raises(Overdue):
                await live_objects.list_objects(scenario.fleet.controller.subsystems.deps, CLUSTER, "pods")
            assert (scenario.now - started_at > 2 * live_objects.LIST_TIMEOUT_SECONDS) == is_extended

    run(test, tmp_path)


def test_upgrade_is_refused_if_components_stay_unhealthy_even_with_a_slow_worker(tmp_path: Path) -> None:
    async def test(scenario: Scenario) -> None:
        await scenario.freeze_components(scenario.fleet.servers[0])
        await scenario.mark_as_slow("lab-2")
        started_at = scenario.now
        with pytest.raises(AioRpcError) as caught:
            await scenario.upgrade()
        assert from_rpc_error(caught.value).reason == Reason.UPGRADE_BLOCKED
        assert scenario.now - started_at < 60, "older clients give up after 60 s"

    run(test, tmp_path)


@slow
def test_silent_slow_node_does_not_count_toward_etcd_quorum(tmp_path: Path) -> None:
    """Its last report says that etcd is healthy, but the whole server may hang."""

    async def test(scenario: Scenario) -> None:
        await scenario.assert_success()

        async def list_stoppable() -> set[str]:
            state = await scenario.fleet.controller.subsystems.deps.reconciler.read_state(scenario.fleet.read_cluster())
            return {node.name for node in state.fleet.nodes if not find_stop_blocker(state, node.id)}

        link = scenario.fleet.servers[0].link
        link.cut()
        await scenario.fleet.advance_time(20)
        assert len(scenario.reachable) == 3
        assert await list_stoppable() == {"lab-1"}
        link.mend()
        await scenario.fleet.advance_time(20)
        assert await list_stoppable() == {"lab-1", "lab-2", "lab-3"}

    run(test, tmp_path, starve, servers=3, control_planes=3)
