"""Cordoning, draining and removing running nodes through the API."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import nodes_pb2, operations_pb2
from fairlead_testing.controller.api_server import (
    keep_agent_connected,
    open_user_channel,
    run_api_server,
    run_responsive_agent,
)
from fairlead_testing.controller.cluster_client import SPEC, SUCCEEDED, AdminClient
from fairlead_testing.controller.fake_agent import FakeAgent, enroll, report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.draining import AWAITING_LEADER, PodLeft
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.object_targets import NodeDrain
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.security.identity import generate_key

pytestmark = pytest.mark.slow

WITH_WORKERS = f"{SPEC}  workers: {{match: {{}}}}\n"
PDB_MESSAGE = "the disruption budget db needs 1 healthy pods and has 1 currently"


@dataclass
class RunningCluster:
    """Cluster lab with the control plane node lab-1 and the worker web-1.

    While `drain_blockers` is not empty, the drain of web-1 stays pending with the first entry as its message.
    """

    server: FleetServer
    anna: AdminClient
    drain_blockers: list[str] = field(default_factory=list)
    agents: dict[str, FakeAgent] = field(default_factory=dict)

    def report(self, assignment: Assignment) -> Iterable[Observation]:
        for observation in report_all_healthy(assignment):
            is_blocked = (
                self.drain_blockers
                and observation.subject is Subject.OBJECT
                and observation.name == NodeDrain("web-1").name
            )
            yield (
                Observation(
                    observation.subject, observation.name, observation.hash, TaskState.PENDING, self.drain_blockers[0]
                )
                if is_blocked
                else observation
            )

    async def remove(self, name: str = "web-1", **request: Any) -> nodes_pb2.RemoveNodeResponse:
        return await self.anna.nodes.RemoveNode(nodes_pb2.RemoveNodeRequest(name=f"nodes/{name}", **request))

    async def drain(self, **request: Any) -> None:
        """Drain web-1 and wait until the drain finishes."""
        async with asyncio.timeout(20):
            async for _ in self.anna.nodes.DrainNode(nodes_pb2.DrainNodeRequest(name="nodes/web-1", **request)):
                pass

    async def list_node_names(self) -> list[str]:
        response = await self.anna.nodes.ListNodes(nodes_pb2.ListNodesRequest())
        return [node.name.removeprefix("nodes/") for node in response.nodes]

    async def wait_for_step_message(self, text: str) -> None:
        """Wait until a step of the latest operation on web-1 has this text in its message."""
        [operation] = (
            await self.anna.operations.ListOperations(operations_pb2.ListOperationsRequest(page_size=1))
        ).operations
        async with asyncio.timeout(20):
            async for response in self.anna.operations.WatchOperation(
                operations_pb2.WatchOperationRequest(name=operation.name)
            ):
                if any(text in step.message for step in response.operation.steps if step.node == "web-1"):
                    return
        raise AssertionError(f"the operation finished without a step that reports {text!r}")


@asynccontextmanager
async def run_cluster() -> AsyncIterator[RunningCluster]:
    async with run_api_server() as server, open_user_channel(server) as channel:
        world = RunningCluster(server, AdminClient(channel))
        async with (
            run_responsive_agent(server, "lab-1", world.report, wanted_cluster="lab") as control_plane,
            run_responsive_agent(server, "web-1", world.report, wanted_cluster="lab") as worker,
        ):
            world.agents = {"lab-1": control_plane, "web-1": worker}
            await world.anna.apply_and_wait(WITH_WORKERS)
            yield world


async def expect_error(call: Any) -> FairleadError:
    with pytest.raises(grpc.RpcError) as caught:
        await call
    return from_rpc_error(caught.value)


async def test_node_is_cordoned_and_uncordoned_through_the_control_plane() -> None:
    async with run_cluster() as world:
        await world.anna.nodes.CordonNode(nodes_pb2.CordonNodeRequest(name="nodes/web-1"))
        assert world.agents["lab-1"].cordoned == {"web-1"}
        response = await world.anna.nodes.UncordonNode(nodes_pb2.UncordonNodeRequest(name="nodes/web-1"))
        assert not response.stays
        assert world.agents["lab-1"].cordoned == set()
        assert (await world.server.event("node-cordoned")).node == "web-1"


async def test_drain_streams_remaining_pods_until_none_are_left() -> None:
    async with run_cluster() as world, asyncio.timeout(20):
        pods = world.agents["lab-1"].pods
        pods["web-1"] = [PodLeft("shop/a"), PodLeft("shop/b")]
        remaining_pods = []
        async for response in world.anna.nodes.DrainNode(nodes_pb2.DrainNodeRequest(name="nodes/web-1")):
            remaining_pods.append([pod.name for pod in response.pods])
            pods["web-1"] = pods["web-1"][1:]
        assert remaining_pods == [["shop/a", "shop/b"], ["shop/b"], []]
        assert (await world.server.event("drain-begun")).principal == "anna"


async def test_drain_timeout_names_the_blocking_pods() -> None:
    async with run_cluster() as world:
        world.agents["lab-1"].pods["web-1"] = [PodLeft("shop/a"), PodLeft("shop/db-0", PDB_MESSAGE)]
        error = await expect_error(world.drain(deadline_seconds=1))
        assert all(term in error.message for term in ("web-1", "1 s", "shop/db-0", PDB_MESSAGE))
        assert "shop/a" not in error.message
        assert "PodDisruptionBudget" in error.next_step
        assert error.reason == "NODE_NOT_EMPTY"


async def test_drain_timeout_without_a_leader_blames_no_disruption_budget() -> None:
    async with run_cluster() as world:
        world.agents["lab-1"].pods["web-1"] = [PodLeft("shop/a", AWAITING_LEADER)]
        error = await expect_error(world.drain(deadline_seconds=1))
        assert "kube-controller-manager" in error.next_step
        assert "PodDisruptionBudget" not in error.next_step


async def test_a_removed_node_leaves_its_cluster_and_the_fleet() -> None:
    async with run_cluster() as world:
        removed = await world.remove()
        assert removed.node.cluster == "clusters/lab"
        assert any("drained" in consequence for consequence in removed.consequences)
        assert (await world.anna.wait_for_operation(removed.operation)).state == SUCCEEDED
        assert await world.list_node_names() == ["lab-1"]
        assert world.agents["web-1"].assigned.tasks == ()
        assert "the fleet" in (await world.server.event("node-removed")).message
        assert list((await world.anna.get()).nodes) == ["lab-1"]


async def test_removal_blocked_by_a_pdb_times_out_and_can_be_canceled() -> None:
    async with run_cluster() as world:
        world.drain_blockers.append(f"cannot evict pod shop/db-0: {PDB_MESSAGE}")
        removed = await world.remove(drain_seconds=1)
        await world.wait_for_step_message(PDB_MESSAGE)
        operation = await world.anna.wait_for_operation(removed.operation)
        assert operation.state == operations_pb2.OPERATION_STATE_FAILED
        assert PDB_MESSAGE in operation.error
        assert "`fairlead node remove web-1 --no-drain`" in operation.error
        assert world.agents["web-1"].assigned.tasks != ()
        response = await world.anna.nodes.UncordonNode(nodes_pb2.UncordonNodeRequest(name="nodes/web-1"))
        assert response.stays
        assert (await world.anna.apply_and_wait(WITH_WORKERS)).revision == 1
        assert list((await world.anna.get()).nodes) == ["lab-1", "web-1"]


async def test_no_drain_removal_does_not_wait_for_pods() -> None:
    async with run_cluster() as world:
        world.drain_blockers.append("cannot evict pod shop/db-0")
        await world.remove()
        await world.wait_for_step_message("shop/db-0")
        removed = await world.remove(no_drain=True)
        assert (await world.anna.wait_for_operation(removed.operation)).state == SUCCEEDED
        assert await world.list_node_names() == ["lab-1"]


async def test_a_node_in_no_cluster_is_removed_at_once() -> None:
    async with run_cluster() as world, run_responsive_agent(world.server, "free-1"):
        assert (
            await expect_error(world.anna.nodes.CordonNode(nodes_pb2.CordonNodeRequest(name="nodes/free-1")))
        ).reason == "NODE_FREE"
        assert not (await world.remove("free-1")).HasField("operation")
        assert await world.list_node_names() == ["lab-1", "web-1"]


async def test_invalid_removal_is_refused_with_a_reason() -> None:
    async with run_cluster() as world:
        error = await expect_error(world.remove("lab-1"))
        assert (error.reason, "control plane" in error.message) == ("NODE_NEEDED", True)
        assert isinstance(await expect_error(world.remove("nobody")), Missing)
        assert isinstance(await expect_error(world.remove(id="another")), Missing)
        assert isinstance(await expect_error(world.remove(drain_seconds=-1)), Invalid)
        await world.remove(validate_only=True)
        assert world.server.events("removal-accepted") == []


async def test_node_that_no_longer_matches_the_spec_cannot_be_uncordoned() -> None:
    async with run_cluster() as world:
        world.drain_blockers.append("cannot evict pod shop/db-0")
        await world.anna.apply(SPEC)
        error = await expect_error(world.anna.nodes.UncordonNode(nodes_pb2.UncordonNodeRequest(name="nodes/web-1")))
        assert (error.reason, "spec" in error.message) == ("NODE_LEAVING", True)


async def test_removed_server_rejoins_with_its_old_journal() -> None:
    async with run_cluster() as world:
        await world.anna.wait_for_operation((await world.remove()).operation)
        old_agent = world.agents["web-1"]
        assert old_agent.assigned.revision > 0
        token = str(world.server.token("lab"))
        _, identity, _ = await enroll(world.server.enrollment_endpoint, token, old_agent.facts, generate_key())
        new_agent = FakeAgent(world.server.fleet_endpoint, identity, old_agent.facts, old_agent.assigned)
        async with keep_agent_connected(world.server, new_agent):
            await world.anna.apply_and_wait(WITH_WORKERS)
            assert list((await world.anna.get()).nodes) == ["lab-1", "web-1"]
