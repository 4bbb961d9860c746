"""A node's reports from before an outage do not make its cluster ready."""

from dataclasses import replace
from functools import partial

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.dispatch.returning_nodes import ReturningNodes
from fairlead_testing.controller.api_server import run_responsive_agent, wait_on_feed
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState


@pytest.mark.parametrize("has_failed", [False, True])
async def test_cluster_is_not_ready_before_a_returning_node_has_reported(server, admin, has_failed):
    anna = AdminClient(admin)
    sessions = server.dispatch.sessions

    async def read_state():
        return (await anna.clusters.GetCluster(clusters_pb2.GetClusterRequest(name="clusters/lab"))).cluster.state

    async with run_responsive_agent(server, "lab-1") as agent:
        await anna.apply_and_wait(SPEC)
    sessions._presence.forget("id-lab-1")  # as after three missed heartbeats
    assert await read_state() == clusters_pb2.CLUSTER_STATE_DEGRADED

    async with agent.session() as session:
        await session.hello(agent.facts)
        assert await read_state() == clusters_pb2.CLUSTER_STATE_CHANGING
        observations = list(report_all_healthy(agent.assigned))
        [etcd] = [item for item in observations if item.identity == (Subject.TASK, "etcd")]
        observations.remove(etcd)
        await session.observe(*observations, Observation(Subject.ORPHAN, "marker", "", TaskState.HEALTHY))
        stored = partial(server.dispatch.observations.get_for_node, "id-lab-1")
        await wait_on_feed(server.feed, "events", lambda: (Subject.ORPHAN, "marker") in stored())
        assert await read_state() == clusters_pb2.CLUSTER_STATE_CHANGING

        await session.observe(replace(etcd, state=TaskState.UNHEALTHY) if has_failed else etcd)
        await wait_on_feed(server.feed, "events", lambda: not sessions.get_silent_ids())
        expected = clusters_pb2.CLUSTER_STATE_DEGRADED if has_failed else clusters_pb2.CLUSTER_STATE_READY
        assert await read_state() == expected


async def test_removed_component_is_not_awaited():
    etcd = Observation(Subject.TASK, "etcd", "a", TaskState.HEALTHY, observed_ms=2)
    for removed_at, is_awaited in ((1, True), (3, False)):
        removal = Observation(Subject.REMOVAL, "etcd", "a", TaskState.REMOVED, observed_ms=removed_at)
        returning = ReturningNodes(lambda _: False)
        returning.add("id", {item.identity: item for item in (etcd, removal)}, 60, lambda: None)
        assert bool(returning.get_ids()) == is_awaited
        returning.close()
