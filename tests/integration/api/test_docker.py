"""The controller's DockerService forwards calls to agents and returns a clear error when it cannot."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

import grpc
import pytest
from structlog.testing import capture_logs

from fairlead.api.v1 import docker_pb2 as pb
from fairlead.api.v1.docker_pb2_grpc import DockerServiceStub
from fairlead_testing.controller.api_server import add_ready_node, open_user_channel
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.docker_cli.scripted_agent import ScriptedCall, ScriptedDockerAgent, run_docker_agent
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Refused, Unreachable
from fairlead_wire.protocol.docker_calls import MAX_FRAME_BYTES, NEEDS_WRITE_ACCESS
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.identity import Role

NODE = "nodes/lab-1"
TIMEOUT_SECONDS = 20.0
SECRET = "hunter2-of-the-test"  # must not appear in any event
READ_METHODS = [method for method, needs_write in NEEDS_WRITE_ACCESS.items() if not needs_write]
WRITE_METHODS = [method for method, needs_write in NEEDS_WRITE_ACCESS.items() if needs_write]


@pytest.fixture
async def agent(server: FleetServer) -> AsyncIterator[ScriptedDockerAgent]:
    async with run_docker_agent(server, "lab-1", {}) as docker_agent:
        yield docker_agent


@pytest.fixture
async def stub(admin: grpc.aio.Channel) -> Any:
    return DockerServiceStub(admin)


async def test_request_and_response_are_forwarded_unchanged(agent: ScriptedDockerAgent, stub: Any) -> None:
    response = pb.ListContainersResponse(containers=[pb.DockerContainer(id="57", names=["shop"], fairlead="etcd")])
    agent.answers["ListContainers"] = response
    request = pb.ListContainersRequest(node=NODE, all=True, limit=3)
    assert await stub.ListContainers(request, timeout=TIMEOUT_SECONDS) == response
    (call,) = agent.calls
    assert (call.first, call.caller, call.admin) == (request, "anna", True)


async def test_one_megabyte_response_is_forwarded(agent: ScriptedDockerAgent, stub: Any) -> None:
    agent.answers["InspectDocker"] = pb.InspectDockerResponse(json=b" " * 2**20)
    response = await stub.InspectDocker(pb.InspectDockerRequest(node=NODE, object="x"), timeout=TIMEOUT_SECONDS)
    assert len(response.json) == 2**20


async def test_operator_is_not_presented_to_the_agent_as_admin(server: FleetServer, agent: ScriptedDockerAgent) -> None:
    agent.answers["ListImages"] = pb.ListImagesResponse()
    async with open_user_channel(server, Role.OPERATOR, "otto") as channel:
        await DockerServiceStub(channel).ListImages(pb.ListImagesRequest(node=NODE), timeout=TIMEOUT_SECONDS)
    (call,) = agent.calls
    assert (call.caller, call.admin) == ("otto", False)


@pytest.mark.usefixtures("agent")
async def test_an_operator_may_read(server: FleetServer) -> None:
    async with open_user_channel(server, Role.OPERATOR) as channel:
        for method in READ_METHODS:
            assert (await _expect_error(channel, method)).message == f"The test has no answer for {method}.", method


@pytest.mark.usefixtures("agent")
async def test_operator_is_denied_mutating_calls(server: FleetServer) -> None:
    async with open_user_channel(server, Role.OPERATOR) as channel:
        for method in WRITE_METHODS:
            assert isinstance(await _expect_error(channel, method), Denied), method
    assert not server.events("docker-called")


@pytest.mark.usefixtures("agent")
async def test_viewer_is_denied_all_docker_calls(server: FleetServer) -> None:
    async with open_user_channel(server, Role.VIEWER) as channel:
        for method in sorted(NEEDS_WRITE_ACCESS):
            assert isinstance(await _expect_error(channel, method), Denied), method


async def test_unknown_node_returns_not_found(admin: grpc.aio.Channel) -> None:
    error = await _expect_error(admin, "ListContainers", node="nodes/none")
    assert isinstance(error, Missing)
    assert "none" in error.message
    assert "fairlead node ls" in error.next_step


async def test_disconnected_node_returns_unreachable(server: FleetServer, admin: grpc.aio.Channel) -> None:
    add_ready_node(server, "lab-2")
    error = await _expect_error(admin, "StopContainer", node="nodes/lab-2")
    assert isinstance(error, Unreachable)
    assert (error.reason, "lab-2" in error.message) == ("NODE_AWAY", True)
    assert "fairlead node ls" in error.next_step
    assert not server.events("docker-called"), "no request was sent"


@pytest.mark.parametrize("kind", [Refused, Missing, Invalid, Unreachable, Denied])
async def test_a_failure_is_passed_on_with_its_next_step(
    agent: ScriptedDockerAgent, admin: grpc.aio.Channel, kind: type[FairleadError]
) -> None:
    agent.answers["StartContainer"] = kind("It did not work.", "Do it otherwise.")
    error = await _expect_error(admin, "StartContainer")
    assert (type(error), error.message, error.next_step) == (kind, "It did not work.", "Do it otherwise.")


async def test_responses_before_a_failure_are_forwarded(agent: ScriptedDockerAgent, stub: Any) -> None:
    async def respond(agent_call: ScriptedCall) -> None:
        await agent_call.answer(pb.PullImageResponse(data=b"{}\n"))
        raise Missing("There is no such image.", "Check its name.")

    agent.answers["PullImage"] = respond
    call = stub.PullImage(pb.PullImageRequest(node=NODE, reference="x"), timeout=TIMEOUT_SECONDS)
    assert (await call.read()).data == b"{}\n"
    with pytest.raises(grpc.RpcError) as caught:
        await call.read()
    assert from_rpc_error(caught.value).next_step == "Check its name."


async def test_agent_crash_during_a_stream_returns_unreachable(agent: ScriptedDockerAgent, stub: Any) -> None:
    async def respond(agent_call: ScriptedCall) -> None:
        await agent_call.answer(pb.ReadLogsResponse(terminal=False))
        raise RuntimeError("died")

    agent.answers["ReadLogs"] = respond
    call = stub.ReadLogs(pb.ReadLogsRequest(node=NODE, container="x"), timeout=TIMEOUT_SECONDS)
    assert (await call.read()).WhichOneof("part") == "terminal"
    with pytest.raises(grpc.RpcError) as caught:
        await call.read()
    assert isinstance(from_rpc_error(caught.value), Unreachable)


async def test_agent_disconnect_without_a_result_returns_unreachable(agent: ScriptedDockerAgent, stub: Any) -> None:
    async def respond(agent_call: ScriptedCall) -> None:
        raise ConnectionError("nothing more is said")

    agent.answers["StopContainer"] = respond
    with pytest.raises(grpc.RpcError) as caught:
        await stub.StopContainer(pb.StopContainerRequest(node=NODE, container="x"), timeout=TIMEOUT_SECONDS)
    error = from_rpc_error(caught.value)
    assert isinstance(error, Unreachable)
    assert (error.reason, "lab-1" in error.message) == ("NODE_LOST", True)


async def test_exec_streams_in_both_directions(agent: ScriptedDockerAgent, stub: Any) -> None:
    async def respond(agent_call: ScriptedCall) -> None:
        await agent_call.answer(pb.ExecContainerResponse(terminal=agent_call.first.target.terminal))
        async for request in agent_call.more:
            await agent_call.answer(pb.ExecContainerResponse(data=request.data.upper()))
        await agent_call.answer(pb.ExecContainerResponse(exit_code=7))

    agent.answers["ExecContainer"] = respond
    call = stub.ExecContainer(timeout=TIMEOUT_SECONDS)
    await call.write(pb.ExecContainerRequest(target=pb.ExecTarget(node=NODE, container="x", terminal=True)))
    assert (await call.read()).terminal is True
    for payload in (b"one", b"two"):
        await call.write(pb.ExecContainerRequest(data=payload))
        assert (await call.read()).data == payload.upper()
    await call.done_writing()
    assert (await call.read()).exit_code == 7
    assert await call.read() is grpc.aio.EOF
    assert await call.code() is grpc.StatusCode.OK


async def test_client_cancellation_stops_the_agent_call(agent: ScriptedDockerAgent, stub: Any) -> None:
    disconnected = asyncio.Event()

    async def respond(agent_call: ScriptedCall) -> None:
        await agent_call.answer(pb.ReadLogsResponse(terminal=False))
        try:
            while True:
                await agent_call.answer(pb.ReadLogsResponse(data=b"x" * 1000))
                await asyncio.sleep(0)
        except ConnectionError:
            disconnected.set()
            raise

    agent.answers["ReadLogs"] = respond
    call = stub.ReadLogs(pb.ReadLogsRequest(node=NODE, container="x"), timeout=TIMEOUT_SECONDS)
    await call.read()
    call.cancel()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await disconnected.wait()


@pytest.mark.parametrize("rest", [0.0, 0.3])
async def test_client_cancellation_during_heavy_output_logs_no_error(
    server: FleetServer, agent: ScriptedDockerAgent, rest: float
) -> None:
    disconnected = asyncio.Event()

    async def respond(agent_call: ScriptedCall) -> None:
        try:
            while True:
                await agent_call.answer(pb.ReadLogsResponse(data=b"x" * 250_000))
        except ConnectionError:
            disconnected.set()
            raise

    agent.answers["ReadLogs"] = respond
    with capture_logs() as logged:
        async with open_user_channel(server) as channel:
            stub: Any = DockerServiceStub(channel)
            call = stub.ReadLogs(pb.ReadLogsRequest(node=NODE, container="x"), timeout=TIMEOUT_SECONDS)
            await call.read()
            await asyncio.sleep(rest)  # let every buffer between the agent and the client fill up
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await disconnected.wait()
    assert [entry for entry in logged if entry["log_level"] == "error"] == []


async def test_oversized_first_frame_is_rejected(admin: grpc.aio.Channel, agent: ScriptedDockerAgent) -> None:
    error = await _expect_error(admin, "ListContainers", filters=[pb.DockerFilter(key="x" * MAX_FRAME_BYTES)])
    assert isinstance(error, Invalid)
    assert "256 KiB" in error.next_step
    assert not agent.calls


async def test_oversized_later_frame_is_rejected(agent: ScriptedDockerAgent, stub: Any) -> None:
    async def respond(agent_call: ScriptedCall) -> None:
        async for _ in agent_call.more:
            await agent_call.answer(pb.BuildImageResponse(data=b"{}\n"))

    agent.answers["BuildImage"] = respond
    call = stub.BuildImage(timeout=TIMEOUT_SECONDS)
    await call.write(pb.BuildImageRequest(target=pb.BuildTarget(node=NODE)))
    await call.write(pb.BuildImageRequest(data=b"x" * (MAX_FRAME_BYTES + 1)))
    with pytest.raises(grpc.RpcError) as caught:
        await call.read()
    error = from_rpc_error(caught.value)
    assert isinstance(error, Invalid)
    assert "too large" in error.message


@pytest.mark.parametrize("first", [pb.ExecContainerRequest(data=b"x"), pb.ExecContainerRequest()])
async def test_stream_without_a_target_is_rejected(stub: Any, first: pb.ExecContainerRequest) -> None:
    call = stub.ExecContainer(timeout=TIMEOUT_SECONDS)
    await call.write(first)
    with pytest.raises(grpc.RpcError) as caught:
        await call.read()
    assert isinstance(from_rpc_error(caught.value), Invalid)


async def test_mutating_call_is_logged_without_secrets(
    server: FleetServer, agent: ScriptedDockerAgent, stub: Any
) -> None:
    agent.answers["ExecContainer"] = pb.ExecContainerResponse(exit_code=0)
    agent.answers["CreateContainer"] = pb.CreateContainerResponse(id="57")
    command = ["login", SECRET]
    target = pb.ExecTarget(node=NODE, container="shop", command=command, environment=[f"A={SECRET}"])
    call = stub.ExecContainer(timeout=TIMEOUT_SECONDS)
    await call.write(pb.ExecContainerRequest(target=target))
    await call.done_writing()
    assert (await call.read()).exit_code == 0
    spec = pb.ContainerSpec(image="shop:1", command=command, environment=[f"A={SECRET}"], labels={"a": SECRET})
    await stub.CreateContainer(pb.CreateContainerRequest(node=NODE, container=spec), timeout=TIMEOUT_SECONDS)
    events = server.events("docker-called")
    assert [(event.principal, event.node) for event in events] == [("anna", "lab-1")] * 2
    assert "shop" in events[0].message
    assert not any(SECRET in str(event) for event in server.events())


async def test_force_is_in_the_event_log(server: FleetServer, agent: ScriptedDockerAgent, stub: Any) -> None:
    agent.answers["StopContainer"] = pb.StopContainerResponse()
    request = pb.StopContainerRequest(node=NODE, container="fairlead-etcd", force=True)
    await stub.StopContainer(request, timeout=TIMEOUT_SECONDS)
    (event,) = server.events("docker-called")
    assert all(term in event.message for term in ("stop", "fairlead-etcd", "force"))


async def test_reading_is_not_in_the_event_log(server: FleetServer, agent: ScriptedDockerAgent, stub: Any) -> None:
    agent.answers["ListImages"] = pb.ListImagesResponse()
    await stub.ListImages(pb.ListImagesRequest(node=NODE), timeout=TIMEOUT_SECONDS)
    assert not server.events("docker-called")


async def _expect_error(channel: grpc.aio.Channel, method: str, node: str = NODE, **fields: Any) -> FairleadError:
    """Call a method and return the error that it fails with. The request has only the node and the given fields."""
    descriptor = pb.DESCRIPTOR.services_by_name["DockerService"].methods_by_name[method]
    request = getattr(pb, descriptor.input_type.name)(**fields)
    target = request.target if "target" in descriptor.input_type.fields_by_name else request
    target.node = node
    call: Any = channel.stream_stream(f"/{descriptor.containing_service.full_name}/{method}")
    stream = call(timeout=TIMEOUT_SECONDS)
    with pytest.raises(grpc.RpcError) as caught:
        await _send_and_read(stream, request.SerializeToString())
    return from_rpc_error(caught.value)


async def _send_and_read(stream: Any, request: bytes) -> None:
    reading = asyncio.create_task(stream.read())
    with suppress(asyncio.InvalidStateError):  # the call was already rejected
        await stream.write(request)
        await stream.done_writing()
    await reading
