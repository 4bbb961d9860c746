"""One command replaces a failed or running control plane node while the other nodes keep running."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from grpc.aio import AioRpcError

from fairlead.api.v1 import nodes_pb2
from fairlead_testing.simulation.actions import create_node_stub
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.fleet import SimulatedFleet
from fairlead_testing.simulation.process import create_process_task
from fairlead_testing.simulation.schedule import Schedule, SpecOptions
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.user import CALL_TIMEOUT_SECONDS
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow

TIMEOUT_SECONDS = 600.0
NAMED_INTENT = SpecOptions(4, (1, 2, 3)).to_intent(0.2)
COUNT_INTENT = replace(
    NAMED_INTENT, spec_yaml=NAMED_INTENT.spec_yaml.replace("nodes: [lab-1, lab-2, lab-3]", "count: 3")
)


def list_voters(fleet: SimulatedFleet) -> list[str]:
    return sorted(server.name for server in fleet.servers if server.etcd.votes())


async def wait_until(condition: Callable[[], bool], fleet: SimulatedFleet, description: str) -> None:
    deadline = asyncio.get_running_loop().time() + TIMEOUT_SECONDS
    while not condition():
        assert asyncio.get_running_loop().time() < deadline, "\n".join((f"not {description}", *fleet.trace.lines[-60:]))
        assert not fleet.violations
        await asyncio.sleep(0.5)


def has_operation_succeeded(fleet: SimulatedFleet) -> bool:
    operation = fleet.checker.operation()
    return operation is not None and operation.state == "succeeded"


async def request_replacement(fleet: SimulatedFleet, name: str, successor: str) -> nodes_pb2.ReplaceNodeResponse:
    """Call `ReplaceNode`, and retry while the controller still expects the node to reconnect."""
    stub = create_node_stub(fleet)
    request = nodes_pb2.ReplaceNodeRequest(name=f"nodes/{name}", successor=successor)
    while True:
        try:
            return await stub.ReplaceNode(request, timeout=CALL_TIMEOUT_SECONDS)  # type: ignore[no-any-return]
        except AioRpcError as error:
            if from_rpc_error(error).reason != Reason.NODE_CONNECTED:
                raise
            await asyncio.sleep(5.0)


def power_off_server(server: SimulatedServer) -> None:
    """Power off the server permanently."""
    server.kill(notice=20.0)
    for container in server.engine.all():
        server.engine.stop_by_hand(container)
    server.engine.power_off()


@pytest.mark.parametrize("is_running", [False, True], ids=["failed", "running"])
@pytest.mark.parametrize("successor", ["", "nodes/lab-4"], ids=["any free node", "by name"])
@pytest.mark.parametrize("intent", [COUNT_INTENT, NAMED_INTENT], ids=["count", "names"])
def test_control_plane_node_is_replaced_by_another_server(intent: Any, is_running: bool, successor: str) -> None:
    async def run() -> None:
        fleet = SimulatedFleet(Schedule(1, (0.0,) * 4, (intent,), ()), TableStore())
        asyncio.get_running_loop().set_task_factory(create_process_task)
        fleet.controller.start()
        for server in fleet.servers:
            server.start()
        await fleet.user.submit_intent(intent)
        await wait_until(
            lambda: has_operation_succeeded(fleet) and len(list_voters(fleet)) == 3, fleet, "three control planes"
        )
        old_server = next(server for server in fleet.servers if server.name == "lab-2")
        if not is_running:
            power_off_server(old_server)
            await asyncio.sleep(30.0)
        response = await request_replacement(fleet, "lab-2", successor)
        assert response.successor == "nodes/lab-4"
        await wait_until(lambda: list_voters(fleet) == ["lab-1", "lab-3", "lab-4"], fleet, "replaced")
        await wait_until(lambda: has_operation_succeeded(fleet), fleet, "settled")
        nodes = fleet.database.now(lambda repositories: repositories.nodes.all())
        assert [node.name for node in nodes] == ["lab-1", "lab-3", "lab-4"], "the old node has left the fleet"
        for process in (fleet.controller.process, *(server.process for server in fleet.servers)):
            process.kill()

    run_virtual(run())
