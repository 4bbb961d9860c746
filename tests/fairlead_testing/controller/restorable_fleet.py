"""A fleet of fake agents whose controller can be restored from a backup."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from typing import Any

import grpc

from fairlead.api.v1 import clusters_pb2, fleet_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.recovery.inventory import read_inventory
from fairlead_controller.reconcile.round import plan_round
from fairlead_testing.controller.api_server import TIMEOUT_SECONDS, add_ready_node, open_user_channel
from fairlead_testing.controller.fake_agent import FakeAgent, enroll, report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.controller.restored_server import run_restored_server
from fairlead_wire.protocol.assignment import Assignment, Observation
from fairlead_wire.security.identity import generate_key
from fairlead_wire.util.cancellation import is_cancelled

SPEC = "{apiVersion: fairlead/v1, kind: Cluster, metadata: {name: %s}, spec: {kubernetes: v1.37.2, %s}}"


class RestorableFleet:
    """A controller that can be swapped for a restored one, and agents that keep their journals."""

    def __init__(self, server: FleetServer, channel: grpc.aio.Channel, stack: AsyncExitStack) -> None:
        self.server, self._channel, self._stack = server, channel, stack
        self.agents: dict[str, FakeAgent] = {}
        self.report: Callable[[Assignment], Iterable[Observation]] = report_all_healthy
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def join(self, name: str, cluster: str = "lab", capabilities: tuple[str, ...] = (), **node: Any) -> None:
        address = f"192.0.2.{10 + int(name.rpartition('-')[2])}"
        added, credentials = add_ready_node(self.server, name, wanted_cluster=cluster, address=address, **node)
        facts = replace(added.facts, capabilities=capabilities)
        self.agents[name] = FakeAgent(self.server.fleet_endpoint, credentials, facts)
        await self.start(name)

    async def start(self, name: str) -> None:
        async def run() -> None:
            while not is_cancelled():  # a failing call can replace the CancelledError
                with suppress(grpc.RpcError):
                    await self.agents[name].run_session(self.report)
                await asyncio.sleep(0.05)

        self.agents[name].endpoint = self.server.fleet_endpoint
        self._tasks[name] = asyncio.create_task(run())
        await self.wait_for(lambda: self._has_reported(name))

    def _has_reported(self, name: str) -> bool:
        """Return whether the agent is connected and, if it is ahead of the database, has reported its assignment."""
        node = self.server.store.now(lambda repositories: repositories.nodes.get_by_name(name))
        sessions = self.server.dispatch.sessions
        if node is None or node.id not in sessions.get_connected_ids():
            return False
        return node.id not in sessions.get_ahead_agents() or sessions.get_ahead_agents()[node.id].assignment is not None

    async def stop(self, *names: str) -> None:
        for task in [self._tasks.pop(name) for name in names or tuple(self._tasks)]:
            task.cancel()
            await asyncio.wait([task])

    async def enroll_again(self, name: str, cluster: str = "") -> None:
        agent, token = self.agents[name], str(self.server.token(cluster))
        _, agent.credentials, _ = await enroll(self.server.enrollment_endpoint, token, agent.facts, generate_key())
        await self.start(name)

    async def restore(self, backup: MemoryStore, *returning: str) -> dict[str, Assignment]:
        """Restore the backup, restart the named agents, and return all agents' assignments from before the restore."""
        await self.stop()
        journals = {name: agent.assigned for name, agent in self.agents.items()}
        self.server = await self._stack.enter_async_context(run_restored_server(self.server, backup))
        self._channel = await self._stack.enter_async_context(open_user_channel(self.server))
        for name in returning:
            await self.start(name)
        return journals

    async def apply(self, extra_yaml: str, files: Mapping[str, str] | None = None, name: str = "lab") -> None:
        stub: Any = ClusterServiceStub(self._channel)
        source = clusters_pb2.ClusterSource(spec_yaml=SPEC % (name, extra_yaml), files=files)
        await stub.ApplyCluster(clusters_pb2.ApplyClusterRequest(source=source))
        await self.settle()

    async def plan(self, extra_yaml: str) -> str:
        stub: Any = ClusterServiceStub(self._channel)
        source = clusters_pb2.ClusterSource(spec_yaml=SPEC % ("lab", extra_yaml))
        return str(await stub.PlanCluster(clusters_pb2.PlanClusterRequest(source=source)))

    async def get_fleet(self) -> Any:
        stub: Any = FleetServiceStub(self._channel)
        return (await stub.GetFleet(fleet_pb2.GetFleetRequest())).fleet

    async def confirm(self, allow_removals: bool = False) -> Any:
        stub: Any = FleetServiceStub(self._channel)
        response = await stub.ConfirmFleet(fleet_pb2.ConfirmFleetRequest(allow_removals=allow_removals))
        adopted = {self.get_node_id(name.removeprefix("nodes/")) for name in response.adopted_nodes}
        await self.wait_for(lambda: adopted <= self.server.dispatch.sessions.get_reachable_ids())
        await self.settle()
        return response

    async def settle(self) -> None:
        """Wait until no move can start and the reachable agents have their assignments."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not await self._is_settled():  # noqa: ASYNC110 - no event covers all of it
                await asyncio.sleep(0.02)

    async def _is_settled(self) -> bool:
        for cluster in self.server.store.now(lambda repositories: repositories.clusters.all()):
            state = await self.server.deps.reconciler.read_state(cluster)
            if plan_round(state).ready:
                return False
            for node in state.fleet.nodes:
                if node.name in self._tasks and node.id in state.fleet.reachable and node.id in state.assignments:
                    assignment, observed = state.assignments[node.id], state.get_observations(node.id)
                    unreported = [
                        observation
                        for observation in self.report(assignment)
                        if not observation.has_same_content(observed.get(observation.identity))
                    ]
                    if unreported or self.agents[node.name].assigned.revision < assignment.revision:
                        return False
        return True

    async def wait_for(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not condition():  # noqa: ASYNC110 - no event covers all of it
                await asyncio.sleep(0.02)

    def get_node_id(self, name: str) -> str:
        node = self.server.store.now(lambda repositories: repositories.nodes.get_by_name(name))
        return node.id if node is not None else ""

    def read_nodes(self) -> dict[str, tuple[NodeRole, str]]:
        """Return the role and the pod CIDR of each Node object that lab-1 applies."""
        return {
            name: (entry.role, str(entry.pod_cidr))
            for name, entry in read_inventory(self.agents["lab-1"].assigned).items()
        }

    def expect_unchanged(self, journals: Mapping[str, Assignment]) -> None:
        for name, before in journals.items():
            after = self.agents[name].assigned
            assert after.tasks == before.tasks
            assert {(spec.name, spec.manifest) for spec in after.objects} == {
                (spec.name, spec.manifest) for spec in before.objects
            }
            assert set(after.removals) <= set(before.removals)

    def remove(self, name: str) -> None:
        def mark_leaving(repositories: Any) -> None:
            repositories.nodes.put(replace(repositories.nodes.get_by_name(name), leaves=True, drain_seconds=0))

        self.server.store.now(mark_leaving)
        self.server.deps.reconciler.wake("lab")
