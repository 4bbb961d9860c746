"""A node's reports from before an outage do not make its cluster ready."""

from dataclasses import replace
from functools import partial

import pytest

from fairlead.api.v1 import clusters_pb2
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


async def test_removed_component_is_not_awaited(server, admin):
    anna = AdminClient(admin)
    stored = partial(server.dispatch.observations.get_for_node, "id-lab-1")
    async with run_responsive_agent(server, "lab-1"):
        await anna.apply_and_wait(SPEC)
        assert (Subject.TASK, "network-policies") in stored()
        await anna.apply_and_wait(f"{SPEC}  addons: {{networkPolicies: false}}\n")
        await wait_on_feed(server.feed, "events", lambda: (Subject.TASK, "network-policies") not in stored())
