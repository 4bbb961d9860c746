"""Two clusters in one fleet never share a node, even if they are applied concurrently."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, operations_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.operations_pb2_grpc import OperationServiceStub
from fairlead_testing.controller.api_server import run_responsive_agent
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.grpc_status import from_rpc_error

RUNNING, SUCCEEDED = operations_pb2.OPERATION_STATE_RUNNING, operations_pb2.OPERATION_STATE_SUCCEEDED
NAMES = ("blue", "red")
ANY_WORKERS = "  workers: {match: {pool: any}}\n"


def build_spec(name: str, workers: str = "") -> str:
    head = f"apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {{name: {name}}}\n"
    return f"{head}spec:\n  kubernetes: v1.37.2\n{workers}"


class OperationClient:
    """A client that applies and deletes clusters and follows their operations."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._clusters, self._operations = ClusterServiceStub(channel), OperationServiceStub(channel)

    async def apply(self, text: str) -> operations_pb2.Operation:
        source = clusters_pb2.ClusterSource(spec_yaml=text, file_name="cluster.yaml")
        response = await self._clusters.ApplyCluster(clusters_pb2.ApplyClusterRequest(source=source))
        return response.operation

    async def delete(self, name: str) -> operations_pb2.Operation:
        request = clusters_pb2.DeleteClusterRequest(name=f"clusters/{name}")
        return (await self._clusters.DeleteCluster(request)).operation

    async def watch(self, operation: operations_pb2.Operation) -> AsyncIterator[operations_pb2.Operation]:
        request = operations_pb2.WatchOperationRequest(name=operation.name)
        async with asyncio.timeout(20):
            async for response in self._operations.WatchOperation(request):
                yield response.operation

    async def wait_until_finished(self, operation: operations_pb2.Operation) -> operations_pb2.Operation:
        return [update async for update in self.watch(operation)][-1]

    async def wait_until_settled(self, operation: operations_pb2.Operation) -> operations_pb2.Operation:
        """Return the operation once it has finished or is waiting for nodes."""
        async for update in self.watch(operation):
            last = update
            if get_placement_message(update):
                break
        return last


def get_placement_message(operation: operations_pb2.Operation) -> str:
    return next((step.message for step in operation.steps if step.component == "placement"), "")


@pytest.fixture
def anna(admin: grpc.aio.Channel) -> OperationClient:
    return OperationClient(admin)


@pytest.fixture
async def agents() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as stack:
        yield stack


async def add_agents(agents: AsyncExitStack, server: FleetServer, count: int, **node: Any) -> None:
    for number in range(1, count + 1):
        address = f"192.0.2.{10 + number}"
        await agents.enter_async_context(run_responsive_agent(server, f"n{number}", address=address, **node))


def get_assigned_clusters(server: FleetServer) -> dict[str, str]:
    """Return the assigned cluster of each claimed node, and assert that the assignments match the claims."""
    claims = server.store.now(lambda repositories: repositories.claims.all())
    nodes = [claim.node_id for claim in claims]
    assert len(set(nodes)) == len(nodes)
    assigned = server.store.now(
        lambda repositories: {node: repositories.assignments.get(node).cluster for node in nodes}
    )
    assert assigned == {claim.node_id: claim.cluster for claim in claims}
    return assigned


@pytest.mark.parametrize("count", [1, 2, 5])
async def test_concurrent_clusters_never_claim_the_same_node(
    server: FleetServer, anna: OperationClient, agents: AsyncExitStack, count: int
) -> None:
    await add_agents(agents, server, count, labels=(("pool", "any"),))
    results = await asyncio.gather(
        *(anna.apply(build_spec(name, ANY_WORKERS)) for name in NAMES), return_exceptions=True
    )
    started = [operation for operation in results if isinstance(operation, operations_pb2.Operation)]
    settled = await asyncio.gather(*(anna.wait_until_settled(operation) for operation in started))
    assert SUCCEEDED in {operation.state for operation in settled}
    assert all(
        operation.state == SUCCEEDED or "available" in get_placement_message(operation) for operation in settled
    ), settled
    assert len(get_assigned_clusters(server)) == count


async def test_waiting_cluster_gets_nodes_that_another_releases(
    server: FleetServer, anna: OperationClient, agents: AsyncExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    await add_agents(agents, server, 1)
    # The second spec is accepted only if no reconcile round has claimed the node yet.
    with monkeypatch.context() as paused:
        paused.setattr(server.reconciler, "wake", lambda *_: None)
        started = {name: await anna.apply(build_spec(name)) for name in NAMES}
    for name in NAMES:
        server.reconciler.wake(name)
    settled = {name: await anna.wait_until_settled(operation) for name, operation in started.items()}
    [winner] = [name for name, operation in settled.items() if operation.state == SUCCEEDED]
    [loser] = [name for name, operation in settled.items() if operation.state == RUNNING]
    assert "none are available" in get_placement_message(settled[loser])
    await anna.wait_until_finished(await anna.delete(winner))
    assert (await anna.wait_until_finished(started[loser])).state == SUCCEEDED
    assert get_assigned_clusters(server) == {"id-n1": loser}


async def test_token_for_one_cluster_reserves_its_nodes(
    server: FleetServer, anna: OperationClient, agents: AsyncExitStack
) -> None:
    await add_agents(agents, server, 2, wanted_cluster="blue", labels=(("pool", "any"),))
    with pytest.raises(grpc.RpcError) as refused:
        await anna.apply(build_spec("red", ANY_WORKERS))
    error = from_rpc_error(refused.value)
    assert isinstance(error, Refused)
    assert ["none are available" in problem.what for problem in error.problems] == [True]
    assert (await anna.wait_until_finished(await anna.apply(build_spec("blue", ANY_WORKERS)))).state == SUCCEEDED
    assert get_assigned_clusters(server) == {"id-n1": "blue", "id-n2": "blue"}
