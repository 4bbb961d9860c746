"""A user forgets a destroyed server and another server joins under its name, while random faults occur."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import grpc
import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import nodes_pb2
from fairlead_testing.simulation.actions import assert_converges_after, create_node_stub, read_node
from fairlead_testing.simulation.fleet import SimulatedFleet
from fairlead_testing.simulation.schedule import Schedule, generate_schedule
from fairlead_testing.simulation.user import CALL_TIMEOUT_SECONDS


def _is_last_server_worker(schedule: Schedule) -> bool:
    """Return whether the last server is never a control plane node, which would be replaced and not forgotten."""
    return not any(f"lab-{schedule.servers}]" in intent.spec_yaml for intent in schedule.intents)


SEEDS = [seed for seed in range(60) if _is_last_server_worker(generate_schedule(seed))]


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_fleet_converges_after_a_forgotten_server_is_replaced(seed: int) -> None:
    async def replace_last_server(fleet: SimulatedFleet) -> None:
        await asyncio.sleep(2.0 + seed % 7 * 3.0)
        old_server = fleet.servers[-1]
        node = read_node(fleet, old_server.identity.node_id)
        assert node is not None
        new_server = fleet.reinstall_server(old_server)
        while not await _try_forget(fleet, old_server.name):  # noqa: ASYNC110  # retries on virtual time
            await asyncio.sleep(3.0)
        assert read_node(fleet, node.id) is None
        fleet.database.now(lambda repositories: repositories.nodes.put(replace(node, id=new_server.identity.node_id)))

    assert_converges_after(_spare_last_server(generate_schedule(seed)), replace_last_server)


def _spare_last_server(schedule: Schedule) -> Schedule:
    """Move the faults of the last server, which the test destroys, to another server."""
    others = schedule.servers - 1
    return replace(schedule, faults=tuple(replace(fault, server=fault.server % others) for fault in schedule.faults))


async def _try_forget(fleet: SimulatedFleet, name: str) -> bool:
    """Call `ForgetNode` once, and return whether the controller reports that the node is gone."""
    request = nodes_pb2.ForgetNodeRequest(name=f"nodes/{name}")
    try:
        await create_node_stub(fleet).ForgetNode(request, timeout=CALL_TIMEOUT_SECONDS)
    except AioRpcError as error:
        fleet.trace.add_line("person", f"is told: {error.details()}")
        return error.code() is grpc.StatusCode.NOT_FOUND  # the response to an earlier request was lost
    return True
