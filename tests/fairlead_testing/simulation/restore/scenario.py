"""The steps and checks from which the restore tests are written. The user acts only through the public API."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import grpc
from grpc.aio import AioRpcError

from fairlead.api.v1 import restores_pb2, snapshots_pb2
from fairlead.api.v1.restores_pb2_grpc import RestoreServiceStub
from fairlead.api.v1.snapshots_pb2_grpc import SnapshotServiceStub
from fairlead_agent.components.etcd_snapshots import SNAPSHOT_DIRECTORY
from fairlead_agent.components.restore.directories import BEFORE, PARTIAL, STAGED, SWITCHING
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotRecord
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION
from fairlead_controller.plan.catalog import ETCD
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.fleet import SimulationFailure
from fairlead_testing.simulation.logs import collect_unexpected_errors
from fairlead_testing.simulation.network import Peer, SimulatedChannel
from fairlead_testing.simulation.restore.agent_parts import NODES_PATH
from fairlead_testing.simulation.restore.etcd_model import Database, EtcdCluster
from fairlead_testing.simulation.restore.fleet import WRITE_INTERVAL_SECONDS, RestoreFleet
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.schedule import Schedule, SpecOptions
from fairlead_testing.simulation.user import CLUSTER
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason

TIMEOUT_SECONDS, CALL_TIMEOUT_SECONDS = 400.0, 120.0
CLUSTER_NAME = f"clusters/{CLUSTER}"
_TRACE_LINES = 80

Writes = tuple[int, ...]
ScenarioT = TypeVar("ScenarioT", bound="RestoreScenario")


class RestoreScenario:
    """A cluster whose first servers are control plane nodes. The others are workers, or free without `has_workers`."""

    def __init__(self, directory: Path, servers: int, control_planes: int, has_workers: bool, seed: int) -> None:
        intent = SpecOptions(servers, workers="all" if has_workers else "none").to_intent(0.0)
        self.intent = replace(intent, spec_yaml=intent.spec_yaml.replace("nodes: [lab-1]", f"count: {control_planes}"))
        schedule = Schedule(seed, (0.0,) * servers, (self.intent,), ())
        self.fleet = self._create_fleet(schedule, directory)
        self._control_planes, self._request_count = control_planes, 0

    def _create_fleet(self, schedule: Schedule, directory: Path) -> RestoreFleet:
        return RestoreFleet(schedule, TableStore(), directory=directory)

    def get_node(self, name: str) -> EtcdNode:
        return next(node for node in self.fleet.nodes if node.name == name)

    @property
    def cluster(self) -> EtcdCluster:
        """The etcd cluster that accepted the latest write."""
        assert self.fleet.serving is not None
        return self.fleet.serving

    @property
    def voters(self) -> list[str]:
        return sorted(member.name for member in self.cluster.membership.members.values() if member.is_voter)

    @property
    def phase(self) -> str:
        return self.fleet.phased.phase if self.fleet.phased else ""

    def read_record(self, name: str) -> SnapshotRecord:
        record = self.fleet.database.now(lambda repositories: repositories.snapshots.get(name))
        assert record is not None
        return record

    def read_writes(self, snapshot: str) -> Writes:
        """Return the writes in a snapshot, from the node that created it."""
        database = Database.read(self._find_snapshot_file(snapshot))
        assert database is not None
        return database.content.writes

    def damage_node_copy(self, snapshot: str) -> None:
        """Truncate a snapshot's file on the node that created it."""
        path = self._find_snapshot_file(snapshot)
        path.write_bytes(path.read_bytes()[:-1])

    def _find_snapshot_file(self, snapshot: str) -> Path:
        return self.get_node(self.read_record(snapshot).node).resolve(f"{SNAPSHOT_DIRECTORY}/{snapshot}.db")

    def power_off(self, *names: str) -> None:
        for name in names:
            self.get_node(name).server.power_off()

    def boot(self, *names: str) -> None:
        for name in names:
            self.get_node(name).server.boot()

    # The user's commands

    async def create_snapshot(self) -> str:
        """Create a snapshot, and return its name once the controller has a copy and the cluster has newer writes."""
        request = snapshots_pb2.CreateSnapshotRequest(cluster=CLUSTER_NAME)
        response = await self._call(SnapshotServiceStub, "CreateSnapshot", request)
        name: str = response.snapshot.name.removeprefix("snapshots/")
        await self.wait_until(
            lambda: any(copy.location is CopyLocation.CONTROLLER for copy in self.read_record(name).copies),
            "a copy on the controller",
        )
        await self.wait_for_write()
        return name

    async def restore(self, snapshot: str) -> str:
        """Start a restore, and return the ID of its operation."""
        request = restores_pb2.RestoreSnapshotRequest(snapshot=f"snapshots/{snapshot}", request_id=self._next_id())
        return await self._start("RestoreSnapshot", request, Reason.NODE_CONNECTED)

    async def recover(self) -> str:
        """Start a recovery as soon as the controller has noticed the quorum loss, and return its operation ID."""
        request = restores_pb2.RecoverClusterRequest(cluster=CLUSTER_NAME, request_id=self._next_id())
        return await self._start("RecoverCluster", request, Reason.NODE_CONNECTED, Reason.QUORUM_AVAILABLE)

    async def undo(self) -> str:
        """Abort or undo the restore, and return the ID of the aborted or the new operation."""
        request = restores_pb2.UndoRestoreRequest(cluster=CLUSTER_NAME, request_id=self._next_id())
        return await self._start("UndoRestore", request)

    async def confirm(self) -> None:
        """Confirm the restore, and check that the members delete their previous data."""
        phased = self.fleet.phased
        assert phased is not None
        assert phased.phase == AWAITING_CONFIRMATION
        try:
            await self._start("ConfirmRestore", restores_pb2.ConfirmRestoreRequest(cluster=CLUSTER_NAME))
        except AioRpcError as error:  # The response to an earlier attempt may have been lost.
            if from_rpc_error(error).reason != Reason.NO_RESTORE:
                raise
        await self.wait_until(lambda: not self.fleet.phased, "the end of the confirmation")
        members = (node for node in self.fleet.nodes if node.server.identity.node_id in phased.restore.member_ids)
        assert not [path for node in members if node.runs(ETCD) for path in node.list_directories(BEFORE)]
        await self.wait_for_convergence()

    def create_stub(self, service: Any) -> Any:
        """Return a client of a service that connects as the simulated user."""
        user = self.fleet.user
        return service(SimulatedChannel(user.link, Peer(user.certificate, "192.0.2.1"), user.controller))

    async def _start(self, method: str, request: Any, *retried: Reason) -> str:
        response = await self._call(RestoreServiceStub, method, request, *retried)
        return str(response.operation.name).removeprefix("operations/")

    async def _call(self, service: Any, method: str, request: Any, *retried: Reason) -> Any:
        """Call a method, and repeat it while the controller is down or refuses with one of the `retried` reasons."""
        deadline = asyncio.get_running_loop().time() + TIMEOUT_SECONDS
        while True:
            self.fleet.trace.add_line("person", f"calls {method}")
            try:
                return await getattr(self.create_stub(service), method)(request, timeout=CALL_TIMEOUT_SECONDS)
            except AioRpcError as error:
                can_retry = error.code() is grpc.StatusCode.UNAVAILABLE or from_rpc_error(error).reason in retried
                if not can_retry or asyncio.get_running_loop().time() > deadline:
                    error.add_note(f"Problems: {from_rpc_error(error).problems}")
                    raise
            await self.fleet.advance_time(1.0)

    def _next_id(self) -> str:
        self._request_count += 1
        return f"request-{self._request_count}"

    # Waits and checks

    async def wait_until(self, condition: Callable[[], object], description: str, interval: float = 0.1) -> None:
        """Advance the time until a condition is true. Raises `SimulationFailure` on a violation or a timeout."""
        deadline = asyncio.get_running_loop().time() + TIMEOUT_SECONDS
        while not condition():
            if asyncio.get_running_loop().time() > deadline:
                steps = self.fleet.checker.describe_pending_steps()
                raise SimulationFailure(f"timed out in phase {self.phase!r} while waiting for {description}{steps}")
            await self.fleet.advance_time(interval)

    async def wait_for_phase(self, phase: str) -> None:
        await self.wait_until(lambda: self.phase == phase, f"phase {phase}", 0.01)

    async def wait_for_write(self) -> None:
        count = self.fleet.model.write_count
        await self.wait_until(lambda: self.fleet.model.write_count > count, "a write", WRITE_INTERVAL_SECONDS)

    async def wait_for_end(self, operation_id: str) -> Operation:
        def read() -> Operation:
            operation = self.fleet.database.now(lambda repositories: repositories.operations.get(operation_id))
            assert operation is not None
            return operation

        await self.wait_until(lambda: read().state is not OperationState.RUNNING, f"operation {operation_id}")
        return read()

    async def wait_for_convergence(self) -> None:
        """Wait until the powered servers match the spec, and all members have the same data."""
        try:
            await self.wait_until(lambda: not next(self._find_mismatches(), ""), "convergence", 1.0)
        except SimulationFailure as failure:
            raise SimulationFailure(f"{failure}\n{next(self._find_mismatches(), '')}") from None

    async def assert_restored(self, operation_id: str, writes: Writes) -> None:
        """Check that an operation succeeds, and that the cluster then serves exactly these writes and later ones."""
        operation = await self.wait_for_end(operation_id)
        assert operation.state is OperationState.SUCCEEDED, operation.error
        await self.wait_for_write()
        assert self.cluster.id.token == f"restore-{operation_id}"
        assert self.cluster.initial.writes == writes, f"restored {self.cluster.initial.writes}, not {writes}"
        assert self.phase == AWAITING_CONFIRMATION

    async def assert_untouched(self, operation_id: str, original: EtcdCluster) -> Operation:
        """Check that an operation fails, and that the original cluster continues with all of its writes."""
        operation = await self.wait_for_end(operation_id)
        assert operation.state is OperationState.FAILED
        await self.wait_for_write()
        await self.wait_for_convergence()
        assert self.cluster is original
        assert not [path for node in self.fleet.nodes for path in node.root.glob(f"**/data.*-{operation_id}")]
        return operation

    def _find_mismatches(self) -> Iterator[str]:
        fleet, powered = self.fleet, [node for node in self.fleet.nodes if node.is_powered]
        if fleet.serving is None or not all(node.server.running for node in powered) or not fleet.controller.running:
            yield "the cluster is not running"
        if mismatch := replace(fleet.checker, servers=[node.server for node in powered]).find_mismatch(self.intent):
            yield mismatch
        members = [node for node in powered if node.runs(ETCD)]
        if len(members) != min(self._control_planes, len(powered)):
            yield f"etcd runs on {len(members)} of {len(powered)} servers"
        yield from (f"{node.name} is still lost" for node in powered if fleet.is_lost(node))
        if self.voters != sorted(node.name for node in members):
            yield f"the voters are {self.voters}, and etcd runs on {[node.name for node in members]}"
        for node in members:
            if node.read_database() != Database(self.cluster.id, self.cluster.content):
                yield f"{node.name} does not have the cluster's data"
            for path in (path for stage in (PARTIAL, STAGED, SWITCHING) for path in node.list_directories(stage)):
                yield f"{node.name} still has {path.name}"
        yield from self._find_object_mismatches(powered)

    def _find_object_mismatches(self, powered: list[EtcdNode]) -> Iterator[str]:
        manifests = self.fleet.objects.manifests
        for spec in (spec for node in powered for spec in node.server.loop.view.assignment.objects if spec.path):
            if manifests.get(spec.path) != spec.manifest:
                yield f"the object {spec.name} is missing or outdated"
        claimed = {claim.node_id for claim in self.fleet.database.now(lambda repositories: repositories.claims.all())}
        expected = {node.name for node in self.fleet.nodes if node.server.identity.node_id in claimed}
        if (names := {path.removeprefix(NODES_PATH) for path in manifests if path.startswith(NODES_PATH)}) != expected:
            yield f"the Node objects are {sorted(names)}, not {sorted(expected)}"


def run_restore_scenario(
    test: Callable[[RestoreScenario], Awaitable[None]],
    directory: Path,
    servers: int = 3,
    control_planes: int = 3,
    has_workers: bool = True,
    seed: int = 1,
) -> None:
    """Create a cluster and run a test on it in virtual time."""
    run_scenario(lambda: RestoreScenario(directory, servers, control_planes, has_workers, seed), test, directory)


def run_scenario(
    create_scenario: Callable[[], ScenarioT], test: Callable[[ScenarioT], Awaitable[None]], directory: Path
) -> None:
    """Create a scenario and its cluster, and run a test on it. After a failure, `directory` has the trace.txt file."""

    async def run() -> None:
        scenario = create_scenario()
        fleet = scenario.fleet
        fleet.start()
        writer = asyncio.create_task(fleet.write_forever())
        try:
            # Placement prefers connected nodes, and the tests rely on the order of the names.
            await scenario.wait_until(lambda: all(server.loop.view.online for server in fleet.servers), "all agents")
            await fleet.user.submit_intent(scenario.intent)
            await scenario.wait_for_write()
            await scenario.wait_for_convergence()
            await test(scenario)
            await fleet.advance_time(WRITE_INTERVAL_SECONDS)
            assert not errors, errors[0]
        except Exception as error:
            (directory / "trace.txt").write_text("\n".join(fleet.trace.lines))
            for note in (*errors[:1], *fleet.trace.lines[-_TRACE_LINES:], f"Full trace: {directory}/trace.txt"):
                error.add_note(note)
            raise
        finally:
            fleet.stop()
            if not writer.cancel():
                writer.result()

    with collect_unexpected_errors() as errors:
        run_virtual(run())
