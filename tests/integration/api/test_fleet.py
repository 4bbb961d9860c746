"""After a database restore, the controller only observes until an admin confirms.

It then adopts the agents' assignments.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, fleet_pb2, nodes_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_testing.controller.api_server import open_user_channel, run_responsive_agent, wait_on_feed
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.controller.restored_server import reconnect_agent, run_restored_server
from fairlead_wire.protocol.assignment import Assignment

pytestmark = pytest.mark.slow

SPEC = "{apiVersion: fairlead/v1, kind: Cluster, metadata: {name: lab}, spec: {kubernetes: v1.37.2%s}}"
OLD_SPEC, NEWER_SPEC = SPEC % "", SPEC % ', components: {kube-scheduler: {args: {v: "1"}}}'


@dataclass
class SingleNodeFleet:
    """A running controller, an admin's channel to it, and the agent of its only node."""

    server: FleetServer
    channel: grpc.aio.Channel
    agent: FakeAgent

    async def apply(self, spec: str) -> None:
        """Apply a spec and wait until the operation succeeds."""
        succeeded = len(self.server.events("operation-succeeded"))
        await self.submit(spec)
        await wait_on_feed(
            self.server.feed, "events", lambda: len(self.server.events("operation-succeeded")) > succeeded
        )

    async def submit(self, spec: str) -> None:
        await self._clusters.ApplyCluster(clusters_pb2.ApplyClusterRequest(source=_build_source(spec)))

    async def plan_moves(self, spec: str) -> list[clusters_pb2.Move]:
        response = await self._clusters.PlanCluster(clusters_pb2.PlanClusterRequest(source=_build_source(spec)))
        return list(response.moves)

    async def get_fleet(self) -> fleet_pb2.Fleet:
        stub: Any = FleetServiceStub(self.channel)
        return (await stub.GetFleet(fleet_pb2.GetFleetRequest())).fleet  # type: ignore[no-any-return]

    async def wait_for_ahead_node(self) -> fleet_pb2.AheadNode:
        """Wait until the agent that is ahead of the database has reported its assignment, and return its node."""
        await wait_on_feed(
            self.server.feed,
            "events",
            lambda: any(agent.assignment for agent in self.server.dispatch.sessions.get_ahead_agents().values()),
        )
        [node] = (await self.get_fleet()).ahead_nodes
        return node

    async def confirm(self) -> fleet_pb2.ConfirmFleetResponse:
        stub: Any = FleetServiceStub(self.channel)
        return await stub.ConfirmFleet(fleet_pb2.ConfirmFleetRequest())  # type: ignore[no-any-return]

    async def wait_until_reachable(self) -> None:
        """Wait until the node has a session that can receive assignments."""
        await wait_on_feed(self.server.feed, "events", lambda: bool(self.server.dispatch.sessions.get_reachable_ids()))

    async def wait_for_revision(self, revision: int) -> None:
        """Wait until the agent has received that revision."""
        async with asyncio.timeout(20):
            # the field has no change notification
            while self.agent.assigned.revision < revision:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    def get_stored_assignment(self) -> Assignment:
        return self.server.store.now(lambda repositories: repositories.assignments.get("id-lab-1"))

    @property
    def _clusters(self) -> Any:
        return ClusterServiceStub(self.channel)


def _build_source(spec: str) -> clusters_pb2.ClusterSource:
    return clusters_pb2.ClusterSource(spec_yaml=spec)


@pytest.fixture
async def before(server: FleetServer, admin: grpc.aio.Channel) -> tuple[FleetServer, FakeAgent, MemoryStore]:
    """The original controller, the agent with the newer spec's assignment, and a backup from before that spec."""
    async with run_responsive_agent(server, "lab-1", wanted_cluster="lab") as agent:
        world = SingleNodeFleet(server, admin, agent)
        await world.apply(OLD_SPEC)
        backup = server.store.clone()
        await world.apply(NEWER_SPEC)
    return server, agent, backup


@pytest.fixture
async def world(before: tuple[FleetServer, FakeAgent, MemoryStore]) -> AsyncIterator[SingleNodeFleet]:
    """The restored controller, with the agent connected."""
    first, agent, backup = before
    async with (
        run_restored_server(first, backup) as server,
        reconnect_agent(server, agent),
        open_user_channel(server) as channel,
    ):
        yield SingleNodeFleet(server, channel, agent)


async def test_unconfirmed_restore_shows_the_plan_but_sends_nothing(world: SingleNodeFleet) -> None:
    node, assigned, stored = await world.wait_for_ahead_node(), world.agent.assigned, world.get_stored_assignment()
    fleet = await world.get_fleet()
    assert (fleet.generation, fleet.nodes, fleet.connected_nodes) == (2, 1, 1)
    assert fleet.HasField("restore_time")
    assert (node.node, node.told, list(node.differences)) == ("nodes/lab-1", True, ["kube-scheduler"])
    assert node.held_revision > node.stored_revision
    [move] = [move for move in await world.plan_moves(OLD_SPEC) if move.action == clusters_pb2.MOVE_ACTION_REPLACE]
    assert move.component == "kube-scheduler"
    assert "`fairlead fleet confirm`" in move.waits_for
    await world.submit(NEWER_SPEC)
    assert (world.agent.assigned, world.get_stored_assignment()) == (assigned, stored)
    assert not [event for event in world.server.events("move-begun") if event.id > _get_restore_event_id(world)]


async def test_observed_node_is_shown_as_reachable(world: SingleNodeFleet) -> None:
    stub: Any = NodeServiceStub(world.channel)
    [node] = (await stub.ListNodes(nodes_pb2.ListNodesRequest())).nodes
    assert node.state == nodes_pb2.NODE_STATE_REACHABLE


async def test_confirming_with_the_newest_spec_replaces_nothing(world: SingleNodeFleet) -> None:
    agent_revision = (await world.wait_for_ahead_node()).held_revision
    tasks = {task.component: task.hash for task in world.agent.assigned.tasks}
    await world.submit(NEWER_SPEC)
    response = await world.confirm()
    assert (response.changed, list(response.adopted_nodes)) == (True, ["nodes/lab-1"])
    await wait_on_feed(world.server.feed, "events", lambda: bool(_list_successes_since_restore(world)))
    await world.wait_for_revision(agent_revision + 1)
    assert {task.component: task.hash for task in world.agent.assigned.tasks} == tasks
    assert world.agent.assigned.removals == ()
    assert world.get_stored_assignment().revision == world.agent.assigned.revision > agent_revision
    fleet = await world.get_fleet()
    assert not fleet.HasField("restore_time")
    assert list(fleet.ahead_nodes) == []
    event = world.server.events("fleet-confirmed")[0]
    assert (event.principal, "lab-1" in event.message) == ("anna", True)


async def test_confirming_with_the_old_spec_rolls_back_move_by_move(world: SingleNodeFleet) -> None:
    await world.wait_for_ahead_node()
    await world.confirm()
    await world.wait_until_reachable()
    await wait_on_feed(
        world.server.feed,
        "events",
        lambda: (
            world.get_stored_assignment().has_same_content(world.agent.assigned) and _is_scheduler_rolled_back(world)
        ),
    )
    move_events = [event for event in world.server.events("move-begun") if event.id > _get_restore_event_id(world)]
    assert "kube-scheduler" in {event.component for event in move_events}
    assert world.agent.assigned.removals == ()
    scheduler = world.agent.assigned.find_task("kube-scheduler")
    assert scheduler is not None
    assert "--v=1" not in scheduler.args


async def test_offline_agent_is_adopted_after_it_reconnects(
    before: tuple[FleetServer, FakeAgent, MemoryStore],
) -> None:
    first, agent, backup = before
    async with run_restored_server(first, backup) as server, open_user_channel(server) as channel:
        world, assigned = SingleNodeFleet(server, channel, agent), agent.assigned
        assert (await world.confirm()).adopted_nodes == []
        async with reconnect_agent(server, agent):
            node = await world.wait_for_ahead_node()
            assert not (await world.get_fleet()).HasField("restore_time")
            assert (node.told, agent.assigned) == (True, assigned)
            [wait_reason] = {move.waits_for for move in await world.plan_moves(OLD_SPEC)}
            assert "lab-1" in wait_reason
            assert "`fairlead fleet confirm`" in wait_reason, "the node is connected, so the move waits for an admin"
            assert (await world.confirm()).adopted_nodes == ["nodes/lab-1"]
            await world.wait_until_reachable()


async def test_confirm_without_a_restore_changes_nothing(server: FleetServer, admin: grpc.aio.Channel) -> None:
    stub: Any = FleetServiceStub(admin)
    response = await stub.ConfirmFleet(fleet_pb2.ConfirmFleetRequest())
    assert (response.changed, response.fleet.generation) == (False, 1)
    assert server.events("fleet-confirmed") == []


def _get_restore_event_id(world: SingleNodeFleet) -> int:
    return world.server.events("database-restored")[0].id


def _list_successes_since_restore(world: SingleNodeFleet) -> list[int]:
    return [event.id for event in world.server.events("operation-succeeded") if event.id > _get_restore_event_id(world)]


def _is_scheduler_rolled_back(world: SingleNodeFleet) -> bool:
    scheduler = world.get_stored_assignment().find_task("kube-scheduler")
    return scheduler is not None and "--v=1" not in scheduler.args
