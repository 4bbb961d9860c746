"""`fairlead docker` as a subprocess: commands that run until interrupted, and large or binary output."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.docker_cli.scripted_agent import Answer, ScriptedCall, add_docker_agent

FAIRLEAD = str(Path(sys.executable).parent / "fairlead")
TIMEOUT_SECONDS = 60
MIB = 2**20

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]


@contextmanager
def start_cli(*arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = {**os.environ, "PYTHONFAULTHANDLER": "1"}
    child = subprocess.Popen(
        [FAIRLEAD, "docker", *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment
    )
    with child:
        try:
            yield child
        finally:
            child.kill()


def interrupt(child: subprocess.Popen[bytes]) -> None:
    """Send SIGINT and assert that the process exits with code 130 and prints no error."""
    child.send_signal(signal.SIGINT)
    try:
        _, stderr = child.communicate(timeout=TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        child.send_signal(signal.SIGABRT)  # faulthandler prints the stack of each thread
        _, stderr = child.communicate(timeout=TIMEOUT_SECONDS)
        raise AssertionError(f"the process did not exit:\n{stderr.decode()}") from None
    assert (child.returncode, stderr) == (130, b"")


def read_peak_memory(pid: int) -> int:
    """Return the peak resident memory of a process in KiB, or 0 if it has exited."""
    status = Path(f"/proc/{pid}/status").read_text()
    return next((int(line.split()[1]) for line in status.splitlines() if line.startswith("VmHWM:")), 0)


def build_frame(stream: int, data: bytes) -> bytes:
    return bytes([stream, 0, 0, 0]) + len(data).to_bytes(4, "big") + data


def build_log_response(data: bytes) -> docker_pb2.ReadLogsResponse:
    return docker_pb2.ReadLogsResponse(data=data)


async def stream_logs_forever(call: ScriptedCall) -> None:
    await call.answer(docker_pb2.ReadLogsResponse(terminal=False))
    await call.answer(build_log_response(build_frame(1, b"first\n")))
    await asyncio.Event().wait()


async def stream_events_forever(call: ScriptedCall) -> None:
    await call.answer(docker_pb2.WatchDockerEventsResponse(data=b'{"Type":"container","Action":"first"}\n'))
    await asyncio.Event().wait()


async def stream_stats_forever(call: ScriptedCall) -> None:
    stats = docker_pb2.DockerStats(name="first")
    while True:
        await call.answer(docker_pb2.WatchStatsResponse(stats=[stats]))
        await asyncio.sleep(0.05)


FOLLOW_COMMANDS = [
    ("ReadLogs", stream_logs_forever, ("logs", "-f", "shop")),
    ("WatchDockerEvents", stream_events_forever, ("events",)),
    ("WatchStats", stream_stats_forever, ("stats", "--format", "{{.Name}}")),
]


@pytest.mark.parametrize(("method", "answer", "arguments"), FOLLOW_COMMANDS)
def test_ctrl_c_stops_a_following_command(
    beside: ThreadedServer, method: str, answer: Answer, arguments: tuple[str, ...]
) -> None:
    add_docker_agent(beside, "lab-1", {method: answer})
    with start_cli(*arguments) as child:
        assert child.stdout is not None
        assert b"first" in child.stdout.readline()
        interrupt(child)


def test_stats_exits_when_stdout_is_closed(beside: ThreadedServer) -> None:
    add_docker_agent(beside, "lab-1", {"WatchStats": stream_stats_forever})
    script = f"{FAIRLEAD} docker stats | head -n 1"
    result = subprocess.run(["bash", "-c", script], capture_output=True, timeout=TIMEOUT_SECONDS, check=True)
    assert (result.stdout[:12], result.stderr) == (b"CONTAINER ID", b"")


def test_closed_stdout_is_not_an_error(beside: ThreadedServer) -> None:
    async def flood(call: ScriptedCall) -> None:
        await call.answer(docker_pb2.ReadLogsResponse(terminal=True))
        while True:
            await call.answer(build_log_response(b"line\n" * 10_000))

    add_docker_agent(beside, "lab-1", {"ReadLogs": flood})
    script = f"{FAIRLEAD} docker logs -f shop | head -n 2"
    result = subprocess.run(["bash", "-c", script], capture_output=True, timeout=TIMEOUT_SECONDS, check=True)
    assert (result.stdout, result.stderr) == (b"line\nline\n", b"")


def test_logs_pass_binary_data_through_unchanged(beside: ThreadedServer) -> None:
    garbage = bytes(range(256)) * 10
    responses = [
        docker_pb2.ReadLogsResponse(terminal=False),
        build_log_response(build_frame(1, garbage) + build_frame(2, garbage[::-1])),
    ]
    add_docker_agent(beside, "lab-1", {"ReadLogs": responses})
    result = subprocess.run(
        [FAIRLEAD, "docker", "logs", "shop"], capture_output=True, timeout=TIMEOUT_SECONDS, check=True
    )
    assert (result.stdout, result.stderr) == (garbage, garbage[::-1])


def test_large_log_is_complete_and_uses_bounded_memory(beside: ThreadedServer) -> None:
    lines = b"".join(build_frame(1, b"%07d" % number + b"x" * 1016 + b"\n") for number in range(240))
    blocks = 200  # about 50 MiB
    digest = hashlib.sha256()

    async def send_large_log(call: ScriptedCall) -> None:
        await call.answer(docker_pb2.ReadLogsResponse(terminal=False))
        for _ in range(blocks):
            await call.answer(build_log_response(lines))

    expected_block = b"".join(b"%07d" % number + b"x" * 1016 + b"\n" for number in range(240))
    add_docker_agent(beside, "lab-1", {"ReadLogs": send_large_log})
    peak_memory = 0
    with start_cli("logs", "shop") as child:
        assert child.stdout is not None
        while data := child.stdout.read(MIB):
            digest.update(data)
            peak_memory = read_peak_memory(child.pid) or peak_memory
        assert child.wait(TIMEOUT_SECONDS) == 0
    assert digest.hexdigest() == hashlib.sha256(expected_block * blocks).hexdigest()
    assert 0 < peak_memory < 100 * 1024


@pytest.mark.parametrize(("method", "answer", "arguments"), FOLLOW_COMMANDS)
def test_lost_controller_is_reported_while_following(
    beside: ThreadedServer,
    monkeypatch: pytest.MonkeyPatch,
    method: str,
    answer: Answer,
    arguments: tuple[str, ...],
) -> None:
    add_docker_agent(beside, "lab-1", {method: answer})
    proxy = beside.add_proxied_context("wire")
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "wire")
    with start_cli(*arguments) as child:
        assert child.stdout is not None
        assert b"first" in child.stdout.readline()
        beside.do(proxy.cut())
        _, stderr = child.communicate(timeout=TIMEOUT_SECONDS)
        assert child.returncode == 1
        assert stderr.startswith(b"Error: Cannot connect")


@pytest.mark.parametrize(("method", "answer", "arguments"), FOLLOW_COMMANDS)
def test_lost_agent_is_reported_while_following(
    beside: ThreadedServer, method: str, answer: Answer, arguments: tuple[str, ...]
) -> None:
    agent = add_docker_agent(beside, "lab-1", {method: answer})
    with start_cli(*arguments) as child:
        assert child.stdout is not None
        assert b"first" in child.stdout.readline()
        beside.do(agent.kill())
        _, stderr = child.communicate(timeout=TIMEOUT_SECONDS)
        assert child.returncode == 1
        assert stderr.startswith(b"Error: ")
        assert b"lab-1" in stderr
        assert b"\n  \xe2\x86\x92 " in stderr


def test_events_are_printed_without_buffering(beside: ThreadedServer) -> None:
    second = asyncio.Event()

    async def send_two_events(call: ScriptedCall) -> None:
        await call.answer(docker_pb2.WatchDockerEventsResponse(data=b'{"Action":"one"}\n{"Act'))
        await second.wait()
        await call.answer(docker_pb2.WatchDockerEventsResponse(data=b'ion":"two"}\n'))

    async def release_second_event() -> None:
        second.set()

    add_docker_agent(beside, "lab-1", {"WatchDockerEvents": send_two_events})
    with start_cli("events", "-o", "json") as child:
        assert child.stdout is not None
        assert json.loads(child.stdout.readline()) == {"node": "lab-1", "event": {"Action": "one"}}
        beside.do(release_second_event())
        assert json.loads(child.stdout.readline())["event"] == {"Action": "two"}
        assert child.wait(TIMEOUT_SECONDS) == 0
