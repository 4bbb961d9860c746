"""The steps and checks from which the upgrade tests are written. The user acts only through the public API."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextvars import Context
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from fairlead.api.v1 import clusters_pb2, nodes_pb2, rollbacks_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.operation import OperationState
from fairlead_controller.plan.catalog import ETCD, get_minor_number
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, RestoreScenario, run_scenario
from fairlead_testing.simulation.schedule import Fault, Schedule
from fairlead_testing.simulation.upgrade.fleet import UpgradeFleet
from fairlead_testing.simulation.user import Intent
from fairlead_wire.reasons import Reason

OLD, NEW = "v1.36.8", "v1.37.2"
REVERSIBLE_PHASES = ("images", "snapshot", "rehearsal", "apiservers", "controllers", "await-finalize", "final-snapshot")
IRREVERSIBLE_PHASES = ("finalize-apiservers", "finalize-controllers", "etcd", "nodes")
PHASES = (*REVERSIBLE_PHASES, *IRREVERSIBLE_PHASES)
WITH_APPROVAL = {"pauseBeforeFinalize": True}


class UpgradeScenario(RestoreScenario):
    """A cluster at the old version. `intent` is the spec that the cluster should converge on."""

    fleet: UpgradeFleet
    approval_phase = "await-finalize"

    def __init__(self, directory: Path, servers: int, control_planes: int, seed: int) -> None:
        super().__init__(directory, servers, control_planes, has_workers=True, seed=seed)
        self.intent = self._original = change_spec(self.intent, kubernetes=OLD)
        self._faults_end = 0.0

    def _create_fleet(self, schedule: Schedule, directory: Path) -> UpgradeFleet:
        return UpgradeFleet(schedule, TableStore(), directory=directory)

    @property
    def phase(self) -> str:
        return self.fleet.rolling.phase if self.fleet.rolling else ""

    @property
    def error(self) -> str:
        """The error that has stopped the upgrade or its rollback, or ""."""
        return self.fleet.rolling.error if self.fleet.rolling else ""

    # The user's commands

    async def upgrade(self, **settings: Any) -> None:
        """Apply the original spec with the new version and further settings."""
        intent = change_spec(self._original, kubernetes=NEW, **settings)
        source = clusters_pb2.ClusterSource(spec_yaml=intent.spec_yaml, files=dict(intent.files))
        request = clusters_pb2.ApplyClusterRequest(source=source, request_id=self._next_id(), skip_checks=["reachable"])
        self._acknowledge(intent, (await self._call(ClusterServiceStub, "ApplyCluster", request)).revision)

    async def undo_upgrade(self) -> None:
        request = rollbacks_pb2.UndoRolloutRequest(
            cluster=CLUSTER_NAME, request_id=self._next_id(), skip_checks=["reachable"]
        )
        response = await self._call(RollbackServiceStub, "UndoRollout", request)
        self._acknowledge(self._original, response.operation.revision)

    async def pause(self) -> None:
        await self._call(ClusterServiceStub, "PauseRollout", clusters_pb2.PauseRolloutRequest(name=CLUSTER_NAME))

    async def resume(self) -> None:
        await self._call(ClusterServiceStub, "ResumeRollout", clusters_pb2.ResumeRolloutRequest(name=CLUSTER_NAME))

    async def replace_node(self, name: str) -> None:
        """Request a replacement as soon as the controller no longer expects the node to reconnect."""
        request = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}")
        await self._call(NodeServiceStub, "ReplaceNode", request, Reason.NODE_CONNECTED)

    def _acknowledge(self, intent: Intent, revision: int) -> None:
        self.intent = self.fleet.user.acknowledged = intent
        self.fleet.user.revision = revision

    # Faults

    def inject(self, fault: Fault) -> None:
        """Inject a fault `fault.at` seconds from now."""
        loop = asyncio.get_running_loop()
        self._faults_end = loop.time() + fault.at + fault.seconds
        loop.call_later(fault.at, self._start_fault, fault, context=Context())

    def inject_in_phases(self, faults: Mapping[str, Fault]) -> None:
        """Inject each fault `fault.at` seconds after its phase first starts."""

        def on_phase(phase: str) -> None:
            if phase in faults and self.fleet.rolling_phases.count(phase) == 1:
                self.inject(faults[phase])

        self.fleet.on_phase = on_phase

    def lose_server(self, name: str) -> None:
        """Power off a server permanently."""
        self.fleet.member_failed_at = asyncio.get_running_loop().time()
        self.power_off(name)

    def _start_fault(self, fault: Fault) -> None:
        server = self.fleet.servers[fault.server]
        self.fleet.trace.add_line("fault", f"{fault.kind} {server.name} {fault.component}")
        if fault.kind == "reboot" or fault.component == ETCD:
            self.fleet.member_failed_at = asyncio.get_running_loop().time()
        getattr(self.fleet.faults, fault.kind)(fault, server)

    # Waits and checks

    async def wait_for_phase(self, phase: str) -> None:
        """Wait until a phase has started, or for the end of the upgrade if `phase` is empty."""
        started = self.fleet.rolling_phases
        await self.wait_until(lambda: phase in started if phase else not self.phase, phase or "the end", 0.02)

    async def finish(self, max_resumes: int = 0) -> None:
        """Wait for the end of the upgrade or rollback. Approve it, and resume it after a fault has stopped it."""
        while self.phase:
            await self.wait_until(lambda: self.error or self.phase in ("", self.approval_phase), "the last phase", 0.5)
            if self.error:
                assert max_resumes, f"stopped in phase {self.phase}: {self.error}"
                max_resumes -= 1
                await self._wait_for_faults_to_end()
            if self.phase:
                await self.resume()
                await self.fleet.advance_time(1.0)
        await self._wait_for_faults_to_end()

    async def assert_version(self, version: str) -> None:
        """Check that the cluster converges on a version without emulation, keeps its etcd data and has no cordon."""
        await self.wait_for_convergence()
        await self.wait_for_write()
        operation, minor = self.fleet.checker.operation(), get_minor_number(version)
        assert operation is not None
        assert operation.state is OperationState.SUCCEEDED, operation.error
        assert {(instance.binary, instance.effective) for instance in self.fleet.list_instances()} == {(minor, minor)}
        assert len(self.fleet.model.clusters) == 1
        assert not self.fleet.objects.cordoned, f"{sorted(self.fleet.objects.cordoned)} stayed cordoned"

    async def _wait_for_faults_to_end(self) -> None:
        await self.fleet.advance_time(max(0.0, self._faults_end + 1.0 - asyncio.get_running_loop().time()))


def change_spec(intent: Intent, **settings: Any) -> Intent:
    return replace(intent, spec_yaml=yaml.safe_dump(deep_merge(yaml.safe_load(intent.spec_yaml), {"spec": settings})))


def run_upgrade_scenario(
    test: Callable[[UpgradeScenario], Awaitable[None]],
    directory: Path,
    servers: int = 5,
    control_planes: int = 3,
    seed: int = 1,
) -> None:
    """Create a cluster at the old version and run a test on it in virtual time. The first servers run etcd."""
    run_scenario(lambda: UpgradeScenario(directory, servers, control_planes, seed), test, directory)
