"""Rolling reboots with the real controller and agents, while either of them crashes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import clusters_pb2, reboots_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.reboots_pb2_grpc import RebootServiceStub
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.reboot import HostRebooter
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.rolling_operation import RollingOperation, WaveStage
from fairlead_testing.simulation.fleet import SimulatedFleet, simulate
from fairlead_testing.simulation.network import Peer, SimulatedChannel
from fairlead_testing.simulation.schedule import Schedule, SpecOptions
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.user import CALL_TIMEOUT_SECONDS, CLUSTER, Intent
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import NodeDrain

pytestmark = pytest.mark.slow
NAMES = ["lab-1", "lab-2", "lab-3", "lab-4"]
SHUTDOWN_SECONDS, DOWNTIME_SECONDS = 6.0, 10.0
"""A server looks healthy until its shutdown begins. It is back before the controller notices a silent connection."""


@dataclass
class RebootScenario:
    """A cluster of three control plane nodes and a worker. `broken` has the servers whose reboot command fails."""

    fleet: SimulatedFleet
    rebooted: list[str] = field(default_factory=list)
    broken: set[str] = field(default_factory=set)
    _stopping: set[str] = field(default_factory=set)

    def install_rebooters(self, directory: Path) -> None:
        (directory / "run/systemd/system").mkdir(parents=True)
        for server in self.fleet.servers:
            record, run = directory / server.name, partial(self._run_reboot_command, server)
            server.rebooter = HostRebooter(HostPaths(str(directory)), record, server.host.read_boot_id, "", run)
            capabilities = (Capability.REBOOT.value, Capability.WORKLOAD_READINESS.value)
            server.host.host_facts = replace(server.facts, capabilities=capabilities)

    async def _run_reboot_command(self, server: SimulatedServer, argv: Sequence[str]) -> None:
        if server.name in self.broken:
            raise HostFailure("`systemctl reboot` failed")
        if server.name not in self._stopping:
            self._stopping.add(server.name)
            asyncio.get_running_loop().call_later(SHUTDOWN_SECONDS, self._shut_down, server)

    def _shut_down(self, server: SimulatedServer) -> None:
        self._stopping.discard(server.name)
        self.rebooted.append(server.name)
        others = [other for other in self.fleet.servers[:3] if other is not server]
        if not all(other.engine.runs("etcd") and other.name not in self._stopping for other in others):
            self.fleet.record_violation(f"{server.name} reboots while another etcd member is down")
        if server.name not in self.list_drained():
            self.fleet.record_violation(f"{server.name} reboots without a drain")
        server.reboot(DOWNTIME_SECONDS)

    def list_drained(self) -> list[str]:
        return [name for name in NAMES if NodeDrain(name).path in self.fleet.objects.manifests]

    @property
    def rolling(self) -> RollingOperation | None:
        cluster = self.fleet.database.now(lambda repositories: repositories.clusters.get(CLUSTER))
        return cluster.rolling if cluster else None

    def list_states(self) -> list[OperationState]:
        """Return the states of the cluster's operations, newest first."""
        return [
            item.state for item in self.fleet.database.now(lambda repositories: repositories.operations.all(CLUSTER))
        ]

    def is_in_stage(self, name: str, stage: WaveStage) -> bool:
        wave = self.rolling.wave if self.rolling else ()
        return any((entry.node_id, entry.stage) == (f"id-{name}", stage) for entry in wave)

    async def wait_until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(500):
            while not condition():  # noqa: ASYNC110  # polls on virtual time
                await asyncio.sleep(0.02)

    async def wait_for_end(self) -> None:
        await self.wait_until(lambda: OperationState.RUNNING not in self.list_states())

    async def start(self) -> None:
        request = reboots_pb2.RebootNodesRequest(cluster=f"clusters/{CLUSTER}")
        await self.connect(RebootServiceStub).RebootNodes(request, timeout=CALL_TIMEOUT_SECONDS)

    async def cancel(self) -> None:
        request = reboots_pb2.CancelRebootRequest(cluster=f"clusters/{CLUSTER}")
        await self.connect(RebootServiceStub).CancelReboot(request, timeout=CALL_TIMEOUT_SECONDS)

    def connect(self, stub: Any) -> Any:
        user = self.fleet.user
        return stub(SimulatedChannel(user.link, Peer(user.certificate, "192.0.2.1"), user.controller))


def run_scenario(directory: Path, act: Callable[[RebootScenario], Awaitable[None]]) -> list[str]:
    """Start a reboot of the cluster and run `act`. Check that all nodes return, and list those that rebooted."""
    scenarios: list[RebootScenario] = []

    def prepare(fleet: SimulatedFleet) -> None:
        scenario, submit_all = RebootScenario(fleet), fleet.user.submit_all
        scenario.install_rebooters(directory)
        scenarios.append(scenario)

        async def create_and_reboot(intents: Sequence[Intent]) -> None:
            await submit_all(intents)
            await scenario.wait_for_end()
            await scenario.start()
            await act(scenario)
            await scenario.wait_for_end()
            assert (scenario.list_states()[0], scenario.list_drained()) == (OperationState.SUCCEEDED, [])

        fleet.user.submit_all = create_and_reboot  # type: ignore[method-assign]

    result = simulate(Schedule(1, (0.0,) * 4, (SpecOptions(4, (1, 2, 3)).to_intent(0.2),), ()), spoil=prepare)
    assert not result.broken, "\n".join((result.broken, *result.trace.lines[-60:]))
    return scenarios[0].rebooted


@pytest.mark.parametrize("stage", WaveStage)
def test_each_node_reboots_once_although_the_controller_crashes(tmp_path: Path, stage: WaveStage) -> None:
    async def crash_controller(scenario: RebootScenario) -> None:
        for name in NAMES:
            await scenario.wait_until(partial(scenario.is_in_stage, name, stage))
            scenario.fleet.controller.kill()
            await asyncio.sleep(3.0)
            scenario.fleet.controller.start()

    assert run_scenario(tmp_path, crash_controller) == NAMES


def test_wave_waits_for_a_workload_although_the_controller_and_the_agents_restart(tmp_path: Path) -> None:
    async def delay_workload(scenario: RebootScenario) -> None:
        fleet = scenario.fleet
        fleet.objects.unready_workload = "StatefulSet shop/db has 1 of 2 pods ready"
        await scenario.wait_until(partial(scenario.is_in_stage, "lab-1", WaveStage.RECOVER))
        for process in (fleet.controller, *fleet.servers):
            process.kill()
            process.start()
        await asyncio.sleep(120.0)
        assert (scenario.rebooted, scenario.list_drained()) == (["lab-1"], [])
        fleet.objects.unready_workload = ""

    assert run_scenario(tmp_path, delay_workload) == NAMES


def test_agent_restarts_before_and_after_the_reboot_cause_no_second_reboot(tmp_path: Path) -> None:
    async def restart_agents(scenario: RebootScenario) -> None:
        for server in scenario.fleet.servers:
            await scenario.wait_until(partial(scenario.is_in_stage, server.name, WaveStage.WORK))
            await asyncio.sleep(1.0)
            server.kill()
            server.start()
            await scenario.wait_until(lambda server=server: server.host.boots == 2)  # type: ignore[misc]
            server.kill()
            server.start()

    assert run_scenario(tmp_path, restart_agents) == NAMES


def test_canceled_reboot_waits_for_the_server_that_is_shutting_down(tmp_path: Path) -> None:
    async def cancel(scenario: RebootScenario) -> None:
        await scenario.wait_until(partial(scenario.is_in_stage, "lab-2", WaveStage.WORK))
        await asyncio.sleep(1.0)
        await scenario.cancel()
        assert scenario.list_states()[:2] == [OperationState.RUNNING, OperationState.SUPERSEDED]
        await scenario.wait_for_end()
        assert scenario.fleet.servers[1].host.boots == 2

    assert run_scenario(tmp_path, cancel) == NAMES[:2]


def test_control_plane_reboot_is_refused_while_another_member_is_down(tmp_path: Path) -> None:
    async def request_with_failed_member(scenario: RebootScenario) -> None:
        await scenario.cancel()
        await scenario.wait_for_end()
        scenario.fleet.servers[2].power_off()
        await asyncio.sleep(60.0)
        request = reboots_pb2.RebootNodesRequest(names=["nodes/lab-1"])
        with pytest.raises(AioRpcError) as refusal:
            await scenario.connect(RebootServiceStub).RebootNodes(request, timeout=CALL_TIMEOUT_SECONDS)
        assert "etcd member on lab-3" in str(refusal.value.details())
        scenario.fleet.servers[2].boot()

    assert run_scenario(tmp_path, request_with_failed_member) == []


def test_failed_reboot_is_retried_only_after_a_resume_and_with_quorum(tmp_path: Path) -> None:
    async def fail_and_resume(scenario: RebootScenario) -> None:
        scenario.broken.add("lab-1")
        await scenario.wait_for_end()
        assert (scenario.list_states()[0], scenario.list_drained()) == (OperationState.FAILED, ["lab-1"])
        scenario.broken.clear()
        scenario.fleet.servers[2].power_off()
        await asyncio.sleep(60.0)
        request = clusters_pb2.ResumeRolloutRequest(name=f"clusters/{CLUSTER}")
        await scenario.connect(ClusterServiceStub).ResumeRollout(request, timeout=CALL_TIMEOUT_SECONDS)
        await asyncio.sleep(40.0)
        assert scenario.rebooted == []
        scenario.fleet.servers[2].boot()

    assert run_scenario(tmp_path, fail_and_resume) == NAMES
