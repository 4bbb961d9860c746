"""A user who starts operations, interrupts them, and then follows the advice of `fairlead status`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from pathlib import Path

import grpc
from grpc.aio import AioRpcError

from fairlead.api.v1 import clusters_pb2, fleet_pb2, nodes_pb2, reboots_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.reboots_pb2_grpc import RebootServiceStub
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.catalog import get_minor_number
from fairlead_controller.plan.pod_runtimes import RUNTIMES
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.fleet import SimulationFailure
from fairlead_testing.simulation.mixed.fleet import MixedFleet
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME
from fairlead_testing.simulation.rotation.scenario import RotationScenario
from fairlead_testing.simulation.schedule import Schedule
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.scenario import NEW, OLD, WITH_APPROVAL, change_spec
from fairlead_testing.simulation.user import CLUSTER, Intent
from fairlead_wire.protocol.pod_runtimes import RUNTIME_COMPONENTS
from fairlead_wire.reasons import Reason

MAX_USER_STEPS = 12
APPROVAL_PHASES = ("await-finalize", "await-drop")


class MixedScenario(RotationScenario):
    """A cluster at the old version. `snapshots` and `backups` grow as the user creates them."""

    fleet: MixedFleet

    def __init__(self, directory: Path, servers: int, control_planes: int, seed: int) -> None:
        super().__init__(directory, servers, control_planes, seed)
        self.snapshots: list[str] = []
        self.backups: list[TableStore] = []
        self._change_count = 0
        self._failed_name = ""

    def _create_fleet(self, schedule: Schedule, directory: Path) -> MixedFleet:
        return MixedFleet(schedule, TableStore(), directory=directory)

    @property
    def is_restoring(self) -> bool:
        return self.fleet.phased is not None and self.fleet.phased.is_running

    def list_running(self) -> tuple[Operation, ...]:
        return self.fleet.database.now(lambda repositories: repositories.operations.list_running(CLUSTER))

    def read_spec(self) -> Intent:
        revision = self.fleet.database.now(lambda repositories: repositories.clusters.get_revision(CLUSTER))
        return Intent(0.0, revision.spec_yaml, tuple(revision.files.items()))

    async def apply(self, intent: Intent) -> clusters_pb2.ApplyClusterResponse:
        source = clusters_pb2.ClusterSource(spec_yaml=intent.spec_yaml, files=dict(intent.files))
        request = clusters_pb2.ApplyClusterRequest(source=source, request_id=self._next_id(), skip_checks=["reachable"])
        return await self._call(ClusterServiceStub, "ApplyCluster", request)

    async def save_snapshot(self) -> None:
        self.snapshots.append(await self.create_snapshot())

    async def save_backup(self) -> None:
        self.backups.append(copy(self.fleet.database.disk))

    # Operations

    async def start_upgrade(self) -> None:
        await self.apply(change_spec(self.read_spec(), kubernetes=NEW, upgrades=WITH_APPROVAL))

    async def start_rollback(self) -> None:
        await self.start_upgrade()
        await self.reach("await-finalize")
        await self.undo_upgrade()

    async def start_rotation(self) -> None:
        await self.rotate(*KeyName)

    async def start_rotation_undo(self) -> None:
        await self.start_rotation()
        await self.reach("await-drop")
        await self.undo_rotation()

    async def start_renewal(self) -> None:
        await self.rotate()

    async def start_reboot(self) -> None:
        request = reboots_pb2.RebootNodesRequest(cluster=CLUSTER_NAME, allow_outage=True)
        await self._call(RebootServiceStub, "RebootNodes", request)

    async def start_conversion(self, **changes) -> None:
        runtime = "containerd" if self.fleet.read_cluster().spec.spec.runtime == "docker" else "docker"
        await self.apply(change_spec(self.read_spec(), runtime=runtime, **changes))
        await self.fleet.advance_time(0.3)  # the next round starts the operation

    async def start_upgrade_and_conversion(self) -> None:
        await self.start_conversion(kubernetes=NEW)

    async def start_restore(self) -> None:
        await self.restore(self.snapshots[-1])

    async def reach(self, phase: str) -> None:
        """Wait until the operation enters a phase, stops or ends. Approve it if the phase comes later."""
        fleet = self.fleet
        first_rolling, first = max(0, len(fleet.rolling_phases) - 1), max(0, len(fleet.phases) - 1)

        def has_arrived() -> bool:
            is_active = self.is_restoring or (self.phase and not self.error)
            return phase in (*fleet.rolling_phases[first_rolling:], *fleet.phases[first:]) or not is_active

        await self.wait_until(lambda: has_arrived() or (self.phase in APPROVAL_PHASES and not self.error), phase, 0.02)
        if not has_arrived():
            await self.resume()
            await self.wait_until(has_arrived, phase, 0.02)

    # Interruptions

    async def restore_oldest(self) -> None:
        await self._restore_and_check(self.snapshots[0])

    async def restore_newest(self) -> None:
        await self._restore_and_check(self.snapshots[-1])

    async def _restore_and_check(self, snapshot: str) -> None:
        dns = self.fleet.read_cluster().spec.spec.dns
        operation = await self.wait_for_end(await self.restore(snapshot))
        assert operation.state is OperationState.SUCCEEDED, operation.error
        await self.wait_for_write()
        assert self.cluster.initial.writes == self.read_writes(snapshot)
        assert self.fleet.read_cluster().spec.spec.dns == dns, "the restore reverted an unrelated change of the spec"

    async def abort_restore(self) -> None:
        await self.restore(self.snapshots[0])
        await self.wait_for_end(await self.undo())

    async def lose_quorum(self) -> None:
        """Recover from the loss of two members, which return afterward."""
        await self.wait_until(lambda: not self.is_restoring, "the end of the restore")
        names = await self._power_off_members(2)
        try:
            operation = await self.wait_for_end(await self.recover())
            assert operation.state is OperationState.SUCCEEDED, operation.error
        finally:
            self.boot(*names)
        await self.wait_until(lambda: not any(self.fleet.is_lost(self.get_node(name)) for name in names), "the cleanup")
        self.backups.clear()

    async def lose_node(self) -> None:
        """Replace a lost member. An operation that awaits approval must not delay that."""
        [name] = await self._power_off_members(1)
        self._failed_name = name
        if self.is_restoring:
            await self.restore_newest()
        else:
            await self.replace_node(name)
        if self.phase in APPROVAL_PHASES and not self.error:
            await self.wait_until(lambda: len({*self.voters} - {name}) == 3, "three members before the approval")
        self.backups.clear()

    async def _power_off_members(self, count: int) -> list[str]:
        names = self.voters[-count:]
        await self.wait_until(lambda: all(self.get_node(name).is_powered for name in self.voters), "the reboot")
        self.power_off(*names)
        return names

    async def apply_urgently(self) -> None:
        """Change the DNS servers. An operation that awaits approval must neither delay that nor continue."""
        self._change_count += 1
        address, phase = f"192.0.2.{self._change_count}", self.phase
        awaits_approval = phase in APPROVAL_PHASES and not self.error and self.fleet.read_cluster().paused
        if phase and not awaits_approval:
            await self.pause()
        components = {"kubelet": {"args": {"v": str(self._change_count)}}}
        await self.apply(change_spec(self.read_spec(), dns={"forward": [address]}, components=components))

        def has_change(server: SimulatedServer) -> bool:
            arguments = (
                argument for item in server.engine.all() if item.component == "kubelet" for argument in item.spec.args
            )
            has_file = any(f" {address}".encode() in file.content for file in server.host.files.values())
            return has_file and f"--v={self._change_count}" in arguments

        if awaits_approval:
            servers = [node.server for node in self.fleet.nodes if node.is_powered]
            await self.wait_until(lambda: all(map(has_change, servers)), "the change before the approval", 0.5)
            assert self.phase == phase

    async def restore_controller(self) -> None:
        """Restore the last backup as the guide describes. Use a current backup if the controller asks for that."""
        spec, current = self.read_spec(), copy(self.fleet.database.disk)
        for backup in (*self.backups[-1:], current):
            self.fleet.replace_database(backup)
            await self.wait_until(self._have_agents_reported, "the agents")
            if await self._confirm_fleet():
                break
            with ignore_refusal():
                await self.apply(spec)
            if await self._confirm_fleet():
                break
        else:
            raise SimulationFailure("a current backup cannot be confirmed")
        sessions = self.fleet.controller.subsystems.deps.sessions
        await self.wait_until(lambda: self._list_expected_ids() <= sessions.get_reachable_ids(), "the adoption")
        # A restored controller leaves it to the user to give up a node that is being removed.
        for node in self.fleet.database.now(lambda repositories: repositories.nodes.all()):
            if node.name == self._failed_name and node.leaves:
                request = nodes_pb2.ForgetNodeRequest(name=f"nodes/{node.name}")
                await self._call(NodeServiceStub, "ForgetNode", request, Reason.NODE_CONNECTED)
        records = self.fleet.database.now(lambda repositories: repositories.snapshots.all(CLUSTER))
        self.snapshots = [name for name in self.snapshots if name in {record.name for record in records}]

    async def restore_controller_later(self) -> None:
        """Back up the controller now, and restore that backup after the operation has finished."""
        await self.save_backup()
        await self.settle()
        data, boots = self.cluster, [server.host.read_boot_id() for server in self.fleet.servers]
        await self.restore_controller()
        await self.settle()
        assert self.cluster is data, "a restore was repeated"
        assert boots == [server.host.read_boot_id() for server in self.fleet.servers], "a reboot was repeated"

    def _list_expected_ids(self) -> set[str]:
        nodes = (node for node in self.fleet.nodes if node.name != self._failed_name)
        return {node.server.identity.node_id for node in nodes if not self.fleet.is_lost(node)}

    def _have_agents_reported(self) -> bool:
        sessions = self.fleet.controller.subsystems.deps.sessions
        has_reports = all(agent.assignment for agent in sessions.get_ahead_agents().values())
        return has_reports and self._list_expected_ids() <= sessions.get_connected_ids()

    async def _confirm_fleet(self) -> bool:
        response = await self._call(FleetServiceStub, "ConfirmFleet", fleet_pb2.ConfirmFleetRequest())
        for block in response.fleet.blocked_clusters:
            self.fleet.trace.add_line("person", f"is blocked: {block.reason} {block.removals}")
        return not response.fleet.blocked_clusters

    # The end

    async def settle(self) -> None:
        """Resume and approve until no operation is left, and check that the cluster matches its spec."""

        def needs_user() -> bool:
            return not self.is_restoring and (self.fleet.read_cluster().paused or not self.list_running() or self.error)

        for _ in range(MAX_USER_STEPS):
            await self.wait_until(needs_user, "the end of the operation", 0.5)
            if not self.phase and not self.fleet.read_cluster().paused:
                break
            await self.resume()
            await self.fleet.advance_time(1.0)
        assert not self.phase, f"stopped in phase {self.phase}: {self.error}"
        self._acknowledge(self.read_spec(), self.fleet.read_cluster().revision)
        await self.wait_for_write()
        await self.wait_for_convergence()
        if self.fleet.phased and self.fleet.phased.phase == AWAITING_CONFIRMATION:
            await self.confirm()
        await self.wait_until(lambda: not self.fleet.objects.cordoned.keys() & self._list_powered(), "the uncordon")
        await self.wait_until(lambda: not self.phase, "the end of a conversion that no request has started")
        expected = RUNTIMES[self.fleet.read_cluster().spec.spec.runtime].component
        for engine in (node.server.engine for node in self.fleet.nodes if node.is_powered):
            assert [*filter(engine.runs, RUNTIME_COMPONENTS)] == [expected] or not engine.runs("kubelet")
        self._check_snapshot_versions()

    def _list_powered(self) -> set[str]:
        return {node.name for node in self.fleet.nodes if node.is_powered}

    def _check_snapshot_versions(self) -> None:
        for record in self.fleet.database.now(lambda repositories: repositories.snapshots.all(CLUSTER)):
            if record.kubernetes_version == OLD and self._find_snapshot_file(record.name).exists():
                minor = self.fleet.formats[self.read_writes(record.name)[-1]].kubernetes
                assert minor == get_minor_number(OLD), f"{record.name} has data of 1.{minor}, but is recorded as {OLD}"


@contextmanager
def ignore_refusal() -> Iterator[None]:
    """Treat a refused request as a valid result."""
    try:
        yield
    except AioRpcError as error:
        if error.code() is not grpc.StatusCode.FAILED_PRECONDITION:
            raise
