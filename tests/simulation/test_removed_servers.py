"""A user removes a running server and another server joins under its name, while random faults occur."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.model.node import Node
from fairlead_testing.simulation.actions import assert_converges_after, create_node_stub, read_node
from fairlead_testing.simulation.fleet import SimulatedFleet
from fairlead_testing.simulation.schedule import Schedule, generate_schedule
from fairlead_testing.simulation.user import CALL_TIMEOUT_SECONDS


def _can_remove_last_server(schedule: Schedule) -> bool:
    """Return whether the last server is never the only control plane node, which cannot be removed."""
    return not any(f"[lab-{schedule.servers}]" in intent.spec_yaml for intent in schedule.intents)


SEEDS = [seed for seed in range(30) if _can_remove_last_server(generate_schedule(seed))]


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_fleet_converges_after_a_removed_server_is_replaced(seed: int) -> None:
    async def replace_last_server(fleet: SimulatedFleet) -> None:
        await asyncio.sleep(2.0 + seed % 7 * 3.0)
        old_server = fleet.servers[-1]
        node = read_node(fleet, old_server.identity.node_id)
        assert node is not None
        while read_node(fleet, node.id) is not None:
            await _request_removal(fleet, node)
            await asyncio.sleep(3.0)
        assert [container.name for container in old_server.engine.all()] == []
        new_server = fleet.reinstall_server(old_server)
        fleet.database.now(lambda repositories: repositories.nodes.put(replace(node, id=new_server.identity.node_id)))

    assert_converges_after(generate_schedule(seed), replace_last_server)


async def _request_removal(fleet: SimulatedFleet, node: Node) -> None:
    """Call `RemoveNode` once. An error only goes to the trace, because a fault can cause it."""
    request = nodes_pb2.RemoveNodeRequest(name=f"nodes/{node.name}", id=node.id)
    try:
        await create_node_stub(fleet).RemoveNode(request, timeout=CALL_TIMEOUT_SECONDS)
    except AioRpcError as error:
        fleet.trace.add_line("person", f"is told: {error.details()}")
