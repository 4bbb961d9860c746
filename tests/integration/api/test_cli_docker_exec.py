"""`fairlead docker exec`, and streaming commands that lose their node or controller. Docker responses are scripted."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.docker_cli.scripted_agent import ScriptedCall, add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import (
    NO_SUCH_CONTAINER,
    Attached,
    Executed,
    build_frame,
    build_run_responses,
    redirect_stdin,
)
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_wire.protocol.docker_calls import BLOCK_BYTES

FAIRLEAD = str(Path(sys.executable).parent / "fairlead")
ID = "57b15d62ea132046c944f5e41dd2b26d04d5569dae72387b7ea5735e958afdd4"


def test_exec_sends_all_of_stdin(beside: ThreadedServer, docker: Run, tmp_path: Path) -> None:
    async def count_input_bytes(call: ScriptedCall) -> None:
        await call.answer(Executed(terminal=False))
        sizes = []
        async for request in call.more:
            if request.end:
                break
            sizes.append(len(request.data))
        assert max(sizes) <= BLOCK_BYTES
        await call.answer(Executed(data=build_frame(1, f"{sum(sizes)}\n".encode())))
        await call.answer(Executed(exit_code=3))

    agent = add_docker_agent(beside, "lab-1", {"ExecContainer": count_input_bytes})
    with redirect_stdin(b"x" * 3_000_001, tmp_path / "input"):
        result = docker("exec", "-i", "-e", "A=b c", "shop", "wc", "-c")
    assert (result.code, result.out, result.err) == (3, "3000001\n", "")
    target = agent.calls[0].first.target
    assert (list(target.command), list(target.environment)) == (["wc", "-c"], ["A=b c"])


def test_exec_keeps_output_if_command_exits_before_input_ends(
    beside: ThreadedServer, docker: Run, tmp_path: Path
) -> None:
    """The remaining output arrives even though the client is still sending input that nothing reads."""
    add_docker_agent(
        beside, "lab-1", {"ExecContainer": build_run_responses(Executed, build_frame(1, b"first\n") * 1000, code=5)}
    )
    for _ in range(10):
        with redirect_stdin(b"x" * 3_000_000, tmp_path / "input"):
            result = docker("exec", "-i", "shop", "head", "-1")
        assert (result.code, result.out, result.err) == (5, "first\n" * 1000, "")


def test_exec_on_several_nodes_prefixes_output_with_the_node(beside: ThreadedServer, docker: Run) -> None:
    add_docker_agent(
        beside,
        "lab-1",
        {"ExecContainer": build_run_responses(Executed, build_frame(1, b"one\ntw"), build_frame(1, b"o\n"))},
    )
    add_docker_agent(beside, "lab-2", {"ExecContainer": build_run_responses(Executed, build_frame(2, b"bad"), code=2)})
    add_docker_agent(beside, "lab-3", {"ExecContainer": NO_SUCH_CONTAINER})
    result = docker("exec", "--all", "shop", "uptime")
    assert (result.code, result.out) == (1, "lab-1  one\nlab-1  two\n")
    assert sorted(result.err.splitlines()) == [
        "  → See `fairlead docker ps -a`.",
        "Error: lab-3: No such container: none.",
        "lab-2  bad",
    ]
    assert docker("exec", "--all", "-i", "shop", "sh").code == 1


PROGRESS_MESSAGE = json.dumps({"stream": "begun\n"}).encode() + b"\n"
FIRST_RESPONSES: dict[str, tuple[Any, Any]] = {
    "ExecContainer": (Executed(terminal=False), Executed(data=build_frame(1, b"begun\n"))),
    "AttachContainer": (Attached(terminal=False), Attached(data=build_frame(1, b"begun\n"))),
    "PullImage": (docker_pb2.PullImageResponse(), docker_pb2.PullImageResponse(data=PROGRESS_MESSAGE)),
    "BuildImage": (docker_pb2.BuildImageResponse(), docker_pb2.BuildImageResponse(data=PROGRESS_MESSAGE)),
}
STREAMING_COMMANDS = [
    ("exec", "shop", "tail", "-f", "log"),
    ("run", "shop"),
    ("pull", "shop:1"),
    ("build", "context"),
]


def build_stream_handlers(after_output: Callable[[], Awaitable[None]]) -> dict[str, Any]:
    """Return handlers that send the first output of each streaming method and then await `after_output`."""

    async def send_first_output(call: ScriptedCall) -> None:
        for response in FIRST_RESPONSES[call.method]:
            await call.answer(response)
        await after_output()

    return {
        **dict.fromkeys(FIRST_RESPONSES, send_first_output),
        "CreateContainer": docker_pb2.CreateContainerResponse(id=ID),
    }


@pytest.fixture
def context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A build context in the current directory."""
    (tmp_path / "context").mkdir()
    (tmp_path / "context" / "Dockerfile").write_text("FROM scratch\n")
    monkeypatch.chdir(tmp_path)


@pytest.mark.usefixtures("context")
@pytest.mark.parametrize("words", STREAMING_COMMANDS)
def test_streaming_command_fails_when_the_node_disconnects(
    beside: ThreadedServer, docker: Run, words: tuple[str, ...]
) -> None:
    async def disconnect() -> None:
        raise ConnectionError

    add_docker_agent(beside, "lab-1", build_stream_handlers(disconnect))
    result = docker(*words)
    assert result.code == (125 if words[0] == "run" else 1)
    assert "begun\n" in result.out
    assert re.match(r"Error: Lost the connection .*lab-1", result.err)


@pytest.mark.slow
@pytest.mark.usefixtures("context")
@pytest.mark.parametrize("words", STREAMING_COMMANDS)
def test_streaming_command_fails_when_the_controller_disconnects(
    beside: ThreadedServer, words: tuple[str, ...]
) -> None:
    async def hang() -> None:
        await asyncio.Event().wait()

    add_docker_agent(beside, "lab-1", build_stream_handlers(hang))
    proxy = beside.add_proxied_context("cut")
    with run_in_terminal(FAIRLEAD, "--context", "cut", "docker", *words) as terminal:
        terminal.read_until(b"begun\r\n")
        beside.do(proxy.cut())
        code, output = terminal.wait_for_exit()
    assert code == (125 if words[0] == "run" else 1)
    assert b"Cannot connect" in output


def test_stopped_container_rejects_attach_but_allows_attached_start(beside: ThreadedServer, docker: Run) -> None:
    details = {"Id": ID, "State": {"Running": False}, "Config": {"Tty": False, "OpenStdin": False}}
    inspected = docker_pb2.InspectDockerResponse(json=json.dumps(details).encode())
    agent = add_docker_agent(
        beside, "lab-1", {"InspectDocker": inspected, "AttachContainer": build_run_responses(Attached, code=4)}
    )
    docker("attach", "shop").expect_error("lab-1: ", "shop", "not running")
    assert docker("start", "-a", "shop").code == 4
    assert agent.calls[-1].first.target.start
    assert docker("start", "-a", "shop", "cache").code == 1
