"""Programs that use the `fairlead` package against a running controller, over a connection that fails."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from fairlead import AsyncClient, Client, NoController, Overdue, Refused, read_source
from fairlead.api.v1 import docker_pb2, nodes_pb2
from fairlead.client import connection
from fairlead_cli.connection import request_id
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.process import ControllerProcess, wait_until
from fairlead_testing.doc_pages import ROOT
from fairlead_testing.docker_cli.scripted_agent import ScriptedCall, add_docker_agent, add_offline_node

EXAMPLES = ROOT / "docs" / "examples"
NODE = "nodes/web-1"


def run_python(*arguments: str | Path) -> tuple[int, str, str]:
    result = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, timeout=60, check=False)
    return result.returncode, result.stdout, result.stderr


@pytest.fixture
def numbers(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The request IDs of all API calls that the controller receives."""
    request_ids = []

    async def record_request_id(continuation: Any, details: Any) -> Any:
        if details.method.startswith("/fairlead.api."):
            request_ids.append(dict(details.invocation_metadata).get("fairlead-request", ""))
        return await continuation(details)

    monkeypatch.setattr(beside.server.calls, "intercept_service", record_request_id)
    return request_ids


def test_apply_and_inventory_examples_run(beside: ThreadedServer, spec: Path) -> None:
    beside.agent("lab-1")
    assert run_python(EXAMPLES / "careful_apply.py", spec) == (0, "clusters/lab is at revision 1.\n", "")
    listed = "node,cluster,address,cpus,reachable\nlab-1,lab,192.0.2.11,4,True\n"
    assert run_python(EXAMPLES / "inventory.py") == (0, listed, "")
    spec.write_text(spec.read_text() + "  components: {kube-apiserver: {args: {event-ttl: 24h}}}\n")
    assert "kube-apiserver on lab-1" in run_python(EXAMPLES / "careful_apply.py", spec)[2]


@pytest.mark.slow
def test_watch_example_survives_controller_restarts(tmp_path: Path) -> None:
    (tmp_path / "contexts").mkdir()
    with closing(ControllerProcess(tmp_path / "contexts")) as controller, ExitStack() as stack:
        controller.start()
        client = stack.enter_context(Client(controller.directory / "admin.json"))
        next(client.events.watch_events(after_id=-1))  # a watch waits for the controller to start
        environment = {**os.environ, "FAIRLEAD_CONFIG": str(tmp_path), "FAIRLEAD_CONTEXT": "admin"}
        command = [sys.executable, EXAMPLES / "forward_events.py", "1"]
        example = stack.enter_context(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True))
        stack.callback(example.kill)
        forwarded_ids = [1]
        for stop_controller in (controller.kill, controller.stop, None):
            client.fleet.get_fleet()
            client.tokens.create_token()
            events = [event.id for event in client.events.all_events(page_size=2)]
            while forwarded_ids[-1] < events[-1]:
                forwarded_ids.append(json.loads(example.stdout.readline())["id"])
            assert forwarded_ids == events
            if stop_controller:
                stop_controller()
                controller.start()


def test_python_docs_examples_run(beside: ThreadedServer, capsys: pytest.CaptureFixture[str]) -> None:
    add_offline_node(beside, "web-1")
    section = (ROOT / "docs/reference/api.md").read_text().partition("\n## Python client\n")[2]
    for code_block in re.findall(r"```python\n(.*?)```", section, re.DOTALL):
        exec(code_block, {})
    assert re.search(r"nodes/web-1 192\.0\.2\.11\n.*'shop' not found", capsys.readouterr().out)


def test_program_that_does_not_close_the_client_exits_cleanly(beside: ThreadedServer) -> None:
    program = "import fairlead; c = fairlead.Client(); w = c.fleet.watch_fleet(); print(next(w).whole)"
    assert run_python("-c", program) == (0, "True\n", "")


def test_only_idempotent_calls_are_retried(beside: ThreadedServer, numbers: list[str]) -> None:
    proxy = beside.add_proxied_context("cut")

    async def disconnect_once(call: ScriptedCall) -> None:
        agent.answers[call.method] = docker_pb2.ListContainersResponse()
        await proxy.cut()

    agent = add_docker_agent(beside, "web-1", {"ListContainers": disconnect_once, "RestartContainer": disconnect_once})
    with Client("cut") as client:
        client.docker.list_containers(node=NODE)
        with pytest.raises(NoController) as caught:
            client.docker.restart_container(node=NODE, container="shop")
    assert caught.value.sent
    assert [call.method for call in agent.calls] == ["ListContainers", "ListContainers", "RestartContainer"]
    assert numbers[0] == numbers[1] != numbers[2]


def test_preflight_checks_are_retried(
    beside: ThreadedServer, numbers: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = beside.add_proxied_context("cut")

    async def disconnect_once(*_: Any) -> nodes_pb2.CheckNodesResponse:
        if len(numbers) == 1:
            await proxy.cut()
        return nodes_pb2.CheckNodesResponse()

    monkeypatch.setattr("fairlead_controller.api.services.nodes.check_nodes", disconnect_once)
    with Client("cut") as client:
        client.nodes.check_nodes()
    assert len(numbers) == 2


def test_calls_fail_when_the_controller_stays_unreachable(beside: ThreadedServer) -> None:
    proxy = beside.add_proxied_context("cut")
    with Client("cut", patience=0.2) as client:
        watch = client.fleet.watch_fleet()
        next(watch)
        beside.do(proxy.close())
        with pytest.raises(NoController):
            list(watch)
        with pytest.raises(NoController):
            client.fleet.get_fleet()
    with Client("cut", patience=3600) as client, pytest.raises(NoController) as caught:
        client.tokens.create_token()
    assert not caught.value.sent


def test_idle_watch_misses_no_event_after_a_reconnect(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """When the connection drops, the watch has been idle for longer than the client's `patience`."""
    proxy, now = beside.add_proxied_context("cut"), [0.0]
    monkeypatch.setattr(connection, "time", type("Clock", (), {"monotonic": lambda: now[0]}))
    with ThreadPoolExecutor() as pool, Client("cut") as client, Client() as other:
        other.fleet.get_fleet()
        first = pool.submit(next, client.events.watch_events())
        wait_until(lambda: beside.server.calls.methods[-1].endswith("WatchEvents"))
        now[0] += 3600
        beside.do(proxy.cut())
        other.tokens.create_token()
        assert first.result(20).event.kind.startswith("token")


def test_audit_watch_resumes_after_its_last_line(beside: ThreadedServer) -> None:
    proxy = beside.add_proxied_context("cut")
    with Client("cut") as client, Client() as other:
        other.tokens.create_token()
        watch = client.audit.watch_audit()
        last = next(watch).lines[-1].number
        beside.do(proxy.cut())
        other.tokens.create_token()
        assert next(watch).lines[0].number == last + 1


def test_deadline_and_close_abort_a_hanging_call(beside: ThreadedServer) -> None:
    called = threading.Event()

    async def hang(_: ScriptedCall) -> None:
        called.set()
        await asyncio.Event().wait()

    add_docker_agent(beside, "web-1", {"ListContainers": hang})
    with ThreadPoolExecutor() as pool, Client() as client:
        hanging = pool.submit(client.docker.list_containers, node=NODE)
        assert called.wait(20)
        with pytest.raises(Overdue):
            client.within(0.2).docker.list_containers(node=NODE)
    for closed_call in (hanging.result, client.fleet.get_fleet):
        with pytest.raises(Refused, match="closed"):
            closed_call()


def test_bidirectional_stream_forwards_data_and_input_errors(beside: ThreadedServer) -> None:
    async def respond_in_uppercase(call: ScriptedCall) -> None:
        async for request in call.more:
            await call.answer(docker_pb2.ExecContainerResponse(data=request.data.upper()))

    def generate_requests(fails: bool) -> Iterator[docker_pb2.ExecContainerRequest]:
        yield docker_pb2.ExecContainerRequest(target={"node": NODE, "container": "shop", "command": ["tr"]})
        yield docker_pb2.ExecContainerRequest(data=b"hello")
        if fails:
            raise OSError("the input broke")

    add_docker_agent(beside, "web-1", {"ExecContainer": respond_in_uppercase})
    with Client() as client:
        assert [response.data for response in client.docker.exec_container(generate_requests(False))] == [b"HELLO"]
        with pytest.raises(OSError, match="the input broke"):
            list(client.docker.exec_container(generate_requests(True)))


async def test_wait_raises_when_the_operation_is_superseded(
    beside: ThreadedServer, spec: Path, numbers: list[str]
) -> None:
    beside.agent("lab-1", report=lambda assignment: ())
    async with AsyncClient() as client:
        first = await client.clusters.apply_cluster(source=read_source(spec))
        assert beside.store(lambda repositories: repositories.operations.get_by_request(numbers[0]))
        await client.clusters.delete_cluster(name="clusters/lab")
        with pytest.raises(Refused) as caught:
            await client.wait(first.operation)
    assert caught.value.reason == "OPERATION_SUPERSEDED"


def test_cli_command_uses_one_request_id_for_all_calls(
    beside: ThreadedServer, fairlead: Run, spec: Path, numbers: list[str]
) -> None:
    beside.agent("lab-1")
    for command, kind in (("apply -f cluster.yaml", "APPLY"), ("cluster delete lab --yes lab", "DELETE")):
        numbers.clear()
        assert fairlead(*command.split()).code == 0
        assert len(numbers) > len(set(numbers)) == 1
        assert re.fullmatch("[0-9a-f]{16}", numbers[0])
        assert beside.store(lambda repositories: repositories.operations.get_by_request(numbers[0])).kind.name == kind
        assert request_id.allocate_for_mutation() != numbers[0], "a second change would be taken for the first"
