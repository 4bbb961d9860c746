"""The disk sizes that an agent reports reach its kubelet only when the node joins, or through an apply."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from fairlead_controller.fleet_state.disk_reserve import read_node_reserve
from fairlead_testing.controller.api_server import add_ready_node
from fairlead_testing.controller.cluster_client import AdminClient
from fairlead_testing.controller.fake_agent import FakeAgent, report_all_healthy
from fairlead_testing.controller.restartable_controller import wait_until

NODE = "id-lab-1"


@asynccontextmanager
async def connect(server, node, credentials, gib):
    """Run an agent that reports disks of this size. Agents of 0.6.0 report 0."""
    sizes = dict.fromkeys(("kubelet_disk_gib", "docker_disk_gib", "containerd_disk_gib"), gib)
    marker = f"Debian with {gib} GiB"
    agent = FakeAgent(server.fleet_endpoint, credentials, replace(node.facts, os=marker, **sizes))
    task = asyncio.create_task(agent.run_session(report_all_healthy))
    try:
        await wait_until(lambda: server.store.now(lambda stored: stored.nodes.get(NODE)).facts.os == marker)
        await wait_until(lambda: NODE in server.dispatch.sessions.get_reachable_ids())
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


@pytest.mark.parametrize(
    ("joined", "reported", "reserves", "is_replaced"),
    [(0, 200, (32, 17), True), (80, 200, (32, 17), True), (150, 200, (17, 17), True), (200, 0, (17, 17), False)],
)
async def test_only_an_apply_replaces_the_kubelet(server, admin, joined, reported, reserves, is_replaced):
    def read_reserve_gib():
        reserve = server.store.now(lambda stored: read_node_reserve(stored, stored.nodes.get(NODE)))
        return reserve.compute_bytes(200 << 30) >> 30

    client = AdminClient(admin)
    node, credentials = add_ready_node(server, "lab-1")
    async with connect(server, node, credentials, joined):
        await client.apply_and_wait()
    kubelet = server.store.now(lambda stored: stored.assignments.get(NODE)).find_task("kubelet")
    async with connect(server, node, credentials, reported):
        before = read_reserve_gib()
        assert (before, {move.component for move in (await client.plan()).moves}) == (
            reserves[0],
            {"kubelet"} if is_replaced else set(),
        )
        assert server.store.now(lambda stored: stored.assignments.get(NODE)).find_task("kubelet") == kubelet
        await client.apply_and_wait()
        current = server.store.now(lambda stored: stored.assignments.get(NODE)).find_task("kubelet")
        assert (read_reserve_gib(), current != kubelet) == (reserves[1], is_replaced)
        assert not (await client.plan()).moves
