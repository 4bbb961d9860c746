"""Users' Docker calls on a real Engine: their effects, and the cleanup after the client or the Engine disconnects."""

from __future__ import annotations

import asyncio
import gc
import io
import json
import secrets
import tarfile
import threading
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import pytest

from fairlead.api.v1 import docker_pb2 as pb
from fairlead_agent.runtime.port import EngineUnavailable, Login, RuntimeFailure
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_testing.docker_cli.fake_engine import DockerCallResult, call_docker_handler
from fairlead_testing.docker_cli.socket_proxy import DockerSocketProxy
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.images.small_registry import SmallRegistry

pytestmark = pytest.mark.engine
RUN_FOREVER_SCRIPT = "trap 'exit 0' TERM; echo ready; while :; do sleep 0.05; done"


@dataclass
class UserEngineHarness:
    """Runs users' Docker calls on a real Docker Engine and removes the containers and images that they create."""

    engine: DockerUserEngine
    image: str
    mark: str = field(default_factory=lambda: secrets.token_hex(4))

    async def call(self, method: str, request: Any, *frames: Any, **options: Any) -> DockerCallResult:
        return await call_docker_handler(self.engine, method, request, *frames, **options)

    async def call_successfully(self, method: str, request: Any, *frames: Any, **options: Any) -> list[Any]:
        """Make a call, check that it succeeds, and return its responses."""
        result = await self.call(method, request, *frames, **options)
        assert result.failure is None, result.failure
        return result.answers

    async def create_container(self, *command: str, **spec: Any) -> str:
        container = pb.ContainerSpec(image=self.image, command=command, labels={"mark": self.mark}, **spec)
        (response,) = await self.call_successfully("CreateContainer", pb.CreateContainerRequest(container=container))
        return str(response.id)

    async def run_container(self, *command: str, **spec: Any) -> str:
        container_id = await self.create_container(*command or ("sh", "-c", RUN_FOREVER_SCRIPT), **spec)
        await self.call_successfully("StartContainer", pb.StartContainerRequest(container=container_id))
        return container_id

    async def inspect(self, name: str) -> Any:
        (response,) = await self.call_successfully("InspectDocker", pb.InspectDockerRequest(object=name))
        return json.loads(response.json)

    async def clean(self) -> None:
        filters = f'{{"label": ["mark={self.mark}"]}}'
        for item in await self.engine.send(EngineRequest("GET", "/containers/json", {"all": "1", "filters": filters})):
            with suppress(RuntimeFailure):
                await self.engine.send(EngineRequest("DELETE", f"/containers/{item['Id']}", {"force": "1", "v": "1"}))
        for tag in ("1", "2", "3"):
            with suppress(RuntimeFailure):
                await self.engine.send(EngineRequest("DELETE", f"/images/{self.repository}:{tag}", {"force": "1"}))

    @property
    def repository(self) -> str:
        return f"fairlead-contract/{self.mark}"


@pytest.fixture
async def bench(engine_image: str) -> AsyncIterator[UserEngineHarness]:
    harness = UserEngineHarness(DockerUserEngine(f"unix://{get_docker_socket()}"), engine_image)
    yield harness
    await harness.clean()
    harness.engine.close()


def build_context_archive(dockerfile: str) -> bytes:
    buffer, content = io.BytesIO(), dockerfile.encode()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        entry = tarfile.TarInfo("Dockerfile")
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


async def test_container_config_matches_the_request(bench: UserEngineHarness) -> None:
    container_id = await bench.create_container(
        "sleep",
        "9",
        environment=["A=b"],
        volumes=["/anonymous", f"contract-{bench.mark}:/named:ro"],
        ports=["127.0.0.1::80", "53/udp"],
        restart="on-failure:2",
        memory=64 * 2**20,
        cpus=0.5,
        entrypoint_set=True,
        hostname="here",
        cap_drop=["NET_RAW"],
    )
    inspected = await bench.inspect(container_id)
    config, host = inspected["Config"], inspected["HostConfig"]
    assert (config["Cmd"], config["Entrypoint"], config["Hostname"]) == (["sleep", "9"], None, "here")
    assert "A=b" in config["Env"]
    assert host["RestartPolicy"] == {"Name": "on-failure", "MaximumRetryCount": 2}
    assert (host["Memory"], host["NanoCpus"], host["CapDrop"]) == (64 * 2**20, 500_000_000, ["NET_RAW"])
    assert host["PortBindings"]["80/tcp"] == [{"HostIp": "127.0.0.1", "HostPort": ""}]
    assert {(mount["Destination"], mount["RW"]) for mount in inspected["Mounts"]} == {
        ("/anonymous", True),
        ("/named", False),
    }
    await bench.call_successfully("RemoveContainer", pb.RemoveContainerRequest(container=container_id, volumes=True))
    await bench.engine.send(EngineRequest("DELETE", f"/volumes/contract-{bench.mark}"))


async def test_docker_errors_are_returned_with_a_next_step(bench: UserEngineHarness) -> None:
    result = await bench.call("CreateContainer", pb.CreateContainerRequest(container=pb.ContainerSpec(image="none:1")))
    assert result.failure is not None
    assert (result.failure.code, "docker pull" in result.failure.next_step) == ("NOT_FOUND", True)
    container_id = await bench.create_container("no-such-program")
    result = await bench.call("StartContainer", pb.StartContainerRequest(container=container_id))
    assert result.failure is not None
    assert (result.failure.code, result.failure.next_step) == (
        "INVALID_ARGUMENT",
        "Check the command and the image's entrypoint.",
    )


async def test_container_is_stopped_restarted_and_removed_by_id_prefix(bench: UserEngineHarness) -> None:
    container_id = await bench.run_container()
    id_prefix = container_id[:10]
    await bench.call_successfully("RestartContainer", pb.RestartContainerRequest(container=id_prefix, seconds=-1))
    assert (await bench.inspect(id_prefix))["State"]["Running"]
    result = await bench.call("RemoveContainer", pb.RemoveContainerRequest(container=id_prefix))
    assert result.failure is not None
    assert (result.failure.code, "fairlead docker rm -f" in result.failure.next_step) == ("FAILED_PRECONDITION", True)
    await bench.call_successfully("StopContainer", pb.StopContainerRequest(container=id_prefix, seconds=5))
    assert (await bench.inspect(id_prefix))["State"]["ExitCode"] == 0
    await bench.call_successfully("RemoveContainer", pb.RemoveContainerRequest(container=id_prefix))
    result = await bench.call("InspectDocker", pb.InspectDockerRequest(object=container_id))
    assert result.failure is not None


@pytest.mark.parametrize("part", [{"fairlead.agent": "true"}, {"fairlead.component": "etcd"}])
async def test_managed_container_is_protected_by_name_id_and_id_prefix(
    bench: UserEngineHarness, part: dict[str, str]
) -> None:
    body = {"Image": bench.image, "Cmd": ["sh"], "Labels": {"mark": bench.mark, **part}}
    name = f"contract-{bench.mark}"
    container_id = (await bench.engine.send(EngineRequest("POST", "/containers/create", {"name": name}, body)))["Id"]
    for reference in (name, f"/{name}", container_id, container_id[:8]):
        result = await bench.call("RemoveContainer", pb.RemoveContainerRequest(container=reference, kill=True))
        assert result.failure is not None
        assert "--force" in result.failure.next_step
    await bench.call_successfully("RemoveContainer", pb.RemoveContainerRequest(container=name, force=True))


@pytest.mark.parametrize("code", [0, 3, 255])
async def test_short_lived_auto_removed_container_returns_its_exit_code(bench: UserEngineHarness, code: int) -> None:
    container_id = await bench.create_container("sh", "-c", f"echo out; exit {code}", remove=True)
    target = pb.AttachTarget(container=container_id, start=True)
    responses = await bench.call_successfully("AttachContainer", pb.AttachContainerRequest(target=target))
    assert responses[0].WhichOneof("frame") == "terminal"
    assert b"".join(response.data for response in responses) == b"\x01\0\0\0\0\0\0\x04out\n"
    assert (responses[-1].WhichOneof("frame"), responses[-1].exit_code) == ("exit_code", code)


async def test_exec_uses_tty_environment_and_working_directory(bench: UserEngineHarness) -> None:
    container_id = await bench.run_container()
    script = 'read line; echo "$A $PWD $line"; exit 4'
    target = pb.ExecTarget(
        container=container_id,
        command=["sh", "-c", script],
        terminal=True,
        stdin=True,
        environment=["A=b"],
        working_directory="/bin",
    )
    frames = [
        pb.ExecContainerRequest(data=b"typed\r"),
        pb.ExecContainerRequest(size=pb.TerminalSize(rows=9, columns=9)),
    ]
    responses = await bench.call_successfully("ExecContainer", pb.ExecContainerRequest(target=target), *frames)
    assert responses[0].terminal is True
    assert b"".join(response.data for response in responses).endswith(b"b /bin typed\r\n")
    assert responses[-1].exit_code == 4


async def test_detached_exec_returns_immediately(bench: UserEngineHarness) -> None:
    container_id = await bench.run_container()
    target = pb.ExecTarget(container=container_id, command=["sleep", "600"], detach=True)
    responses = await bench.call_successfully("ExecContainer", pb.ExecContainerRequest(target=target))
    assert [response.WhichOneof("frame") for response in responses] == ["terminal", "exit_code"]


async def test_committed_image_is_tagged_listed_and_has_history(bench: UserEngineHarness) -> None:
    container_id = await bench.run_container()
    changes, reference = ['CMD ["x"]', "ENV PASSWORD=hunter2"], f"{bench.repository}:1"
    commit = pb.CommitContainerRequest(container=container_id, reference=reference, message="m", changes=changes)
    (committed,) = await bench.call_successfully("CommitContainer", commit)
    await bench.call_successfully("TagImage", pb.TagImageRequest(image=reference, reference=f"{bench.repository}:2"))
    (listed,) = await bench.call_successfully("ListImages", pb.ListImagesRequest(reference=bench.repository))
    assert [sorted(image.tags) for image in listed.images] == [[reference, f"{bench.repository}:2"]]
    assert listed.images[0].id == committed.id
    (history,) = await bench.call_successfully("GetImageHistory", pb.GetImageHistoryRequest(image=reference))
    assert (history.layers[0].id, history.layers[0].comment) == (committed.id, "m")


async def test_build_creates_the_image_and_streams_its_output(bench: UserEngineHarness) -> None:
    dockerfile = f"FROM {bench.image}\nARG A=x\nRUN echo built with $A\nLABEL l=m\n"
    target = pb.BuildTarget(tags=[f"{bench.repository}:3"], arguments={"A": "y"}, labels={"k": "v"})
    archive = build_context_archive(dockerfile)
    frames = [pb.BuildImageRequest(data=archive[:700]), pb.BuildImageRequest(data=archive[700:])]
    responses = await bench.call_successfully("BuildImage", pb.BuildImageRequest(target=target), *frames)
    messages = [json.loads(line) for line in b"".join(response.data for response in responses).splitlines()]
    assert {"stream": "built with y\n"} in messages
    assert (await bench.inspect(f"{bench.repository}:3"))["Config"]["Labels"] == {"l": "m", "k": "v"}


@pytest.mark.parametrize(
    ("line", "code", "step"),
    [
        ("RUN --mount=type=cache,target=/x true", "FAILED_PRECONDITION", "heredocs"),
        ("COPY --chmod=755 a b", "FAILED_PRECONDITION", "heredocs"),
        ("RUN exit 3", "INVALID_ARGUMENT", "Dockerfile"),
        ("COPY not-there /", "INVALID_ARGUMENT", "Dockerfile"),
        ("FROM 127.0.0.1:1/none:1", "UNAVAILABLE", "registry"),
    ],
)
async def test_failed_build_returns_a_code_and_next_step(
    bench: UserEngineHarness, line: str, code: str, step: str
) -> None:
    archive = build_context_archive(f"FROM {bench.image}\n{line}\n")
    result = await bench.call(
        "BuildImage", pb.BuildImageRequest(target=pb.BuildTarget()), pb.BuildImageRequest(data=archive)
    )
    assert result.failure is not None
    assert (result.failure.code, step in result.failure.next_step) == (code, True)


@pytest.mark.parametrize("line", ["RUN <<EOF\necho a\nEOF", "COPY <<EOF /x\na\nEOF"])
async def test_dockerfile_heredoc_is_rejected_on_every_engine(bench: UserEngineHarness, line: str) -> None:
    archive = pb.BuildImageRequest(data=build_context_archive(f"FROM {bench.image}\n{line}\n"))
    result = await bench.call("BuildImage", pb.BuildImageRequest(target=pb.BuildTarget()), archive)
    assert result.failure is not None
    assert "heredoc" in result.failure.message + result.failure.next_step
    assert "BuildKit" in result.failure.message + result.failure.next_step


async def test_build_without_a_context_fails(bench: UserEngineHarness) -> None:
    result = await bench.call("BuildImage", pb.BuildImageRequest(target=pb.BuildTarget()))
    assert result.failure is not None
    assert result.failure.next_step


async def test_one_shot_stats_return_a_single_sample(bench: UserEngineHarness) -> None:
    container_id = await bench.run_container("sh", "-c", "while :; do :; done")
    (response,) = await bench.call_successfully(
        "WatchStats", pb.WatchStatsRequest(containers=[container_id[:12]], once=True)
    )
    (stats,) = response.stats
    assert (stats.id, stats.pids) == (container_id, 1)
    assert 0.05 < stats.cpu < 2
    assert 0 < stats.memory < stats.memory_limit


async def test_past_events_are_returned_and_the_stream_ends(bench: UserEngineHarness) -> None:
    container_id, start = await bench.run_container(), time.time()
    filters = [pb.DockerFilter(key="container", values=[container_id])]
    request = pb.WatchDockerEventsRequest(since=start - 60, until=start, filters=filters)
    responses = await bench.call_successfully("WatchDockerEvents", request)
    lines = b"".join(response.data for response in responses).splitlines()
    assert [json.loads(line)["Action"] for line in lines] == ["create", "start"]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
async def test_engine_outage_fails_logs_and_exec_as_unavailable(
    bench: UserEngineHarness, doorway: DockerSocketProxy
) -> None:
    container_id = await bench.run_container()
    engine = DockerUserEngine(f"unix://{doorway.path}")
    logs = pb.ReadLogsRequest(container=container_id, tail=-1, follow=True)
    target = pb.ExecTarget(container=container_id, command=["sleep", "600"])
    calls = [
        asyncio.create_task(call_docker_handler(engine, "ReadLogs", logs)),
        asyncio.create_task(call_docker_handler(engine, "ExecContainer", pb.ExecContainerRequest(target=target))),
        asyncio.create_task(call_docker_handler(engine, "AttachContainer", _make_attach_request(container_id))),
    ]
    since = {"since": f"{time.time() - 60:.0f}"}
    async with await bench.engine.open(EngineRequest("GET", "/events", since)) as events:
        received = b""
        while b"exec_start: sleep 600" not in received or b'"Action":"attach"' not in received:
            received += await events.read()
    await doorway.shut()
    for result in await asyncio.gather(*calls):
        assert result.failure is not None
        assert result.failure.code == "UNAVAILABLE"
        assert "systemctl start docker" in result.failure.next_step
    engine.close()
    # The `docker` package leaves a lost connection's socket to the garbage collector, which warns.
    gc.collect()


def _make_attach_request(container_id: str) -> pb.AttachContainerRequest:
    return pb.AttachContainerRequest(target=pb.AttachTarget(container=container_id))


async def test_user_pulls_and_builds_use_the_fleet_registry_credentials(bench: UserEngineHarness) -> None:
    registry, logins = SmallRegistry(build_context_archive("FROM scratch")), dict[str, Login]()
    registry.login = "robot:hunter2-of-the-test"
    bench.engine = DockerUserEngine(f"unix://{get_docker_socket()}", logins=lambda: logins)
    pull = pb.PullImageRequest(reference=registry.reference)
    build = pb.BuildImageRequest(target=pb.BuildTarget(tags=[f"{bench.repository}:1"]))
    build_context = pb.BuildImageRequest(data=build_context_archive(f"FROM {registry.reference}\nLABEL a=b\n"))

    async def remove() -> None:
        await bench.engine.send(EngineRequest("DELETE", f"/images/{registry.reference}", {"force": "1"}))

    try:
        for refused in (await bench.call("PullImage", pull), await bench.call("BuildImage", build, build_context)):
            assert refused.failure is not None
            assert "`fairlead images registry set" in refused.failure.next_step
        # The credentials apply from the next call.
        logins[registry.address] = Login("robot", "hunter2-of-the-test")
        await bench.call_successfully("PullImage", pull)
        await remove()
        await bench.call_successfully("BuildImage", build, build_context)
        await remove()
    finally:
        registry.close()


async def test_hanging_pull_is_canceled_immediately(bench: UserEngineHarness) -> None:
    registry = SmallRegistry(build_context_archive("FROM scratch"))
    try:
        registry.gate.clear()
        pulling = asyncio.create_task(bench.call("PullImage", pb.PullImageRequest(reference=registry.reference)))
        assert await asyncio.to_thread(registry.layer_requested.wait, 20)
        pulling.cancel()
        await asyncio.gather(pulling, return_exceptions=True)
        await _assert_threads_exit()
    finally:
        registry.close()


async def test_canceled_build_closes_its_engine_request(bench: UserEngineHarness) -> None:
    waiting = asyncio.Event()

    async def body() -> AsyncIterator[bytes]:
        yield build_context_archive(f"FROM {bench.image}\n")[:512]
        waiting.set()
        await asyncio.Event().wait()

    opening = asyncio.create_task(bench.engine.open(EngineRequest("POST", "/build"), body()))
    await waiting.wait()
    opening.cancel()
    await asyncio.gather(opening, return_exceptions=True)
    await _assert_threads_exit()


async def test_missing_socket_is_reported_as_unavailable() -> None:
    engine = DockerUserEngine("unix:///nowhere/docker.sock")
    for method in (engine.send, engine.open):
        with pytest.raises(EngineUnavailable, match="No such file or directory"):
            await method(EngineRequest("GET", "/events"))
    result = await call_docker_handler(engine, "ListImages", pb.ListImagesRequest())
    assert result.failure is not None
    assert (result.failure.code, "systemctl start docker" in result.failure.next_step) == ("UNAVAILABLE", True)
    engine.close()


async def _assert_threads_exit() -> None:
    for thread in threading.enumerate():
        if thread.name.startswith("docker-open"):
            await asyncio.to_thread(thread.join, 20)
            assert not thread.is_alive()
