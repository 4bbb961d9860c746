"""Users' Docker calls through the client, the controller, the agent's session and a real Docker Engine."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import docker_pb2 as pb
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_testing.docker_cli.engine_session import DockerApiHarness, run_docker_api_harness
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.grpc_status import from_rpc_error

pytestmark = pytest.mark.engine
RUN_FOREVER_SCRIPT = "trap 'exit 0' TERM; echo ready; while :; do sleep 0.05; done"
LOG_LINE = "x" * 1015
LOG_LINE_COUNT = 32_000
"""More log lines than all buffers between Docker and the client can hold."""


@pytest.fixture
async def people(tmp_path: Path, engine_image: str) -> AsyncIterator[DockerApiHarness]:
    async with run_docker_api_harness(tmp_path, engine_image) as harness:
        yield harness


async def test_running_container_is_listed(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    filters = [pb.DockerFilter(key="label", values=[f"mark={people.mark}"])]
    response = await people.stub.ListContainers(pb.ListContainersRequest(node=people.node, filters=filters), timeout=60)
    (container,) = response.containers
    assert (container.id, list(container.names), container.state) == (container_id, [people.name("one")], "running")
    assert container.fairlead == ""


async def test_slow_log_reader_applies_backpressure_and_loses_nothing(people: DockerApiHarness) -> None:
    script = f"i=0; while [ $i -lt {LOG_LINE_COUNT} ]; do echo {LOG_LINE}; i=$((i+1)); done"
    container_id = await people.run_container("talker", script)
    await people.engine.send(EngineRequest("POST", f"/containers/{container_id}/wait", seconds=120))
    call = people.stub.ReadLogs(pb.ReadLogsRequest(node=people.node, container=container_id, tail=-1, follow=True))
    assert (await call.read()).terminal is False
    read_bytes = await _wait_until_reading_stalls(people)
    assert read_bytes < LOG_LINE_COUNT * len(LOG_LINE) * 3 // 4, "what nobody reads is left in Docker"
    received = 0
    while (response := await call.read()) is not grpc.aio.EOF:
        received += len(response.data)
    assert received == LOG_LINE_COUNT * (8 + len(LOG_LINE) + 1)
    await people.wait_for_streams_closed()


async def _wait_until_reading_stalls(harness: DockerApiHarness) -> int:
    """Wait until the agent stops reading from Docker, and return the number of bytes that it has read."""
    before = -1
    while before != harness.engine.read:
        before = harness.engine.read
        await asyncio.sleep(1.0)  # There is no event for "nothing more is read", so this has to sleep.
    return before


async def test_canceling_a_followed_log_closes_the_docker_stream(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    call = people.stub.ReadLogs(pb.ReadLogsRequest(node=people.node, container=container_id, tail=-1, follow=True))
    assert [(await call.read()).WhichOneof("part") for _ in range(2)] == ["terminal", "data"]
    call.cancel()
    await people.wait_for_streams_closed()
    assert len(people.server.dispatch.sessions.get_connected_ids()) == 1, "the session goes on"


async def test_hundred_concurrent_log_followers_use_few_threads(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    request = pb.ReadLogsRequest(node=people.node, container=container_id, tail=-1, follow=True)
    calls = [people.stub.ReadLogs(request) for _ in range(100)]
    first_frames = await asyncio.gather(*(_read_first_data(call) for call in calls))
    assert set(first_frames) == {_encode_stdout_frame(b"ready\n")}
    assert threading.active_count() < 50
    for call in calls:
        call.cancel()
    await people.wait_for_streams_closed()


async def _read_first_data(call: Any) -> bytes:
    assert (await call.read()).WhichOneof("part") == "terminal"
    return bytes((await call.read()).data)


async def test_exec_receives_stdin_and_returns_the_exit_code(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    call = await _start_exec(people, container_id, "cat; exit 7", stdin=True)
    assert (await call.read()).WhichOneof("frame") == "terminal"
    await call.write(pb.ExecContainerRequest(data=b"first\n"))
    assert (await call.read()).data == _encode_stdout_frame(b"first\n")
    await call.write(pb.ExecContainerRequest(data=b"last\n"))
    await call.write(pb.ExecContainerRequest(end=True))
    await call.done_writing()
    assert await _read_to_end(call) == (_encode_stdout_frame(b"last\n"), 7)
    await people.wait_for_streams_closed()


async def test_exec_works_with_a_tty(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    call = await _start_exec(people, container_id, "read line; echo got $line; exit 3", stdin=True, terminal=True)
    assert (await call.read()).terminal is True
    await call.write(pb.ExecContainerRequest(size=pb.TerminalSize(rows=33, columns=44)))
    await call.write(pb.ExecContainerRequest(data=b"hello\r"))
    output, code = await _read_to_end(call)
    assert (output, code) == (b"hello\r\ngot hello\r\n", 3)


async def test_canceling_exec_with_blocked_stdin_closes_its_stream(people: DockerApiHarness) -> None:
    """The input fills every buffer, so the end of the relay is queued behind data that is never read."""
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    call = await _start_exec(people, container_id, "echo here; sleep 600", stdin=True)
    assert (await call.read()).WhichOneof("frame") == "terminal"
    await call.read()
    flood = asyncio.create_task(_flood_stdin(call))
    _, pending = await asyncio.wait([flood], timeout=3.0)
    assert pending, "more input than fits is not taken"
    call.cancel()
    await asyncio.gather(flood, return_exceptions=True)
    await people.wait_for_streams_closed()


async def test_attach_streams_an_auto_removed_container_until_it_exits(people: DockerApiHarness) -> None:
    container_id = await people.create_container("brief", "cat; exit 5", stdin=True, remove=True)
    call = people.stub.AttachContainer()
    target = pb.AttachTarget(node=people.node, container=container_id, start=True, stdin=True)
    await call.write(pb.AttachContainerRequest(target=target))
    await call.write(pb.AttachContainerRequest(data=b"all of it"))
    await call.write(pb.AttachContainerRequest(end=True))
    assert (await call.read()).terminal is False
    assert await _read_to_end(call) == (_encode_stdout_frame(b"all of it"), 5)
    error = await _expect_error(
        people.stub.StartContainer(pb.StartContainerRequest(node=people.node, container=container_id))
    )
    assert error.code == "NOT_FOUND"
    assert f"`fairlead docker ps --all --node {_get_node_name(people)}`" in error.next_step


async def test_detaching_from_a_tty_keeps_the_container_running(people: DockerApiHarness) -> None:
    container_id = await people.create_container("shell", RUN_FOREVER_SCRIPT, stdin=True, terminal=True)
    call = people.stub.AttachContainer()
    target = pb.AttachTarget(node=people.node, container=container_id, start=True, stdin=True)
    await call.write(pb.AttachContainerRequest(target=target))
    assert (await call.read()).terminal is True
    assert (await call.read()).data == b"ready\r\n"
    await call.write(pb.AttachContainerRequest(data=b"\x10"))
    await call.write(pb.AttachContainerRequest(data=b"\x11"))
    _, code = await _read_to_end(call)
    assert code is None
    request = pb.InspectDockerRequest(node=people.node, object=container_id)
    assert b'"Running": true' in (await people.stub.InspectDocker(request, timeout=60)).json


async def test_session_end_closes_its_docker_streams(people: DockerApiHarness) -> None:
    container_id = await people.run_container("one", RUN_FOREVER_SCRIPT)
    call = people.stub.ReadLogs(pb.ReadLogsRequest(node=people.node, container=container_id, tail=-1, follow=True))
    await call.read()
    await people.agent.stop()
    await people.wait_for_streams_closed()
    assert (await _expect_error(_read_to_end(call))).code == "UNAVAILABLE"


async def _start_exec(harness: DockerApiHarness, container_id: str, script: str, **options: Any) -> Any:
    call = harness.stub.ExecContainer()
    target = pb.ExecTarget(node=harness.node, container=container_id, command=["sh", "-c", script], **options)
    await call.write(pb.ExecContainerRequest(target=target))
    return call


async def _read_to_end(call: Any) -> tuple[bytes, int | None]:
    """Return the remaining output of the call, and the exit code if the call reports one."""
    output, code = bytearray(), None
    async with asyncio.timeout(60):
        while (response := await call.read()) is not grpc.aio.EOF:
            output += response.data
            if response.WhichOneof(response.DESCRIPTOR.oneofs[0].name) == "exit_code":
                code = response.exit_code
    return bytes(output), code


async def _flood_stdin(call: Any) -> None:
    while True:
        await call.write(pb.ExecContainerRequest(data=b"x" * 200_000))


async def _expect_error(call: Any) -> FairleadError:
    with pytest.raises(grpc.RpcError) as caught:
        await call
    return from_rpc_error(caught.value)


def _encode_stdout_frame(content: bytes) -> bytes:
    """Wrap `content` in a stdout frame of Docker's multiplexed stream."""
    return b"\x01\0\0\0" + len(content).to_bytes(4, "big") + content


def _get_node_name(harness: DockerApiHarness) -> str:
    return harness.node.removeprefix("nodes/")
