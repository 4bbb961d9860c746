"""Mutating `fairlead docker` commands against a running controller and agents with scripted Docker responses."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_agent.docker_calls.call import SIZE_TIMEOUT_SECONDS
from fairlead_agent.docker_calls.lifecycle import COMMIT_TIMEOUT_SECONDS, START_TIMEOUT_SECONDS
from fairlead_agent.runtime.user_port import DEFAULT_TIMEOUT_SECONDS
from fairlead_cli.connection.client import Client
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.docker_cli.scripted_agent import ScriptedCall, add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import (
    NO_SUCH_CONTAINER,
    Attached,
    build_frame,
    build_pull_responses,
    build_run_responses,
)
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.protocol.docker_calls import FOREVER_SECONDS
from fairlead_wire.security.identity import Role

ID = "57b15d62ea132046c944f5e41dd2b26d04d5569dae72387b7ea5735e958afdd4"
NO_IMAGE = Missing("No such image: shop:latest.", "Fetch it.")
MANAGED_CONTAINER_ERROR = Refused("The container fairlead-etcd is Fairlead's own etcd.", "Use --force.")


def test_detached_run_creates_and_starts_the_container(beside: ThreadedServer, docker: Run) -> None:
    created = docker_pb2.CreateContainerResponse(id=ID, warnings=["No swap limit."])
    agent = add_docker_agent(
        beside, "lab-1", {"CreateContainer": created, "StartContainer": docker_pb2.StartContainerResponse()}
    )
    flags = "-dit --rm --name web -e A=1 -v data:/d -p=80:8080 -l k=v -w /w -u 1:2 -h host -m 64m --cpus 1.5"
    result = docker(
        "run", *flags.split(), "--init", "--privileged=false", "shop:1", "serve", "-p", "9", "--rm=false", "--"
    )
    assert (result.code, result.out, result.err) == (0, f"{ID}\n", "WARNING: No swap limit.\n")
    assert agent.calls[0].first.container == docker_pb2.ContainerSpec(
        image="shop:1",
        name="web",
        command=["serve", "-p", "9", "--rm=false", "--"],
        environment=["A=1"],
        volumes=["data:/d"],
        ports=["80:8080"],
        labels={"k": "v"},
        working_directory="/w",
        user="1:2",
        hostname="host",
        terminal=True,
        stdin=True,
        detached=True,
        remove=True,
        memory=64 * 2**20,
        cpus=1.5,
        init=True,
    )
    assert agent.calls[1].first.container == ID


def test_run_forwards_both_streams_and_the_exit_code(beside: ThreadedServer, docker: Run) -> None:
    output = build_run_responses(
        Attached, build_frame(1, b"out\n")[:5], build_frame(1, b"out\n")[5:] + build_frame(2, b"err\xff\n"), code=7
    )
    agent = add_docker_agent(
        beside, "lab-1", {"CreateContainer": docker_pb2.CreateContainerResponse(id=ID), "AttachContainer": output}
    )
    result = docker("run", "shop")
    assert (result.code, result.out, result.err.encode(errors="surrogateescape")) == (7, "out\n", b"err\xef\xbf\xbd\n")
    target = agent.calls[-1].first.target
    assert (target.node, target.container, target.start, target.stdin) == ("nodes/lab-1", ID, True, False)


def test_run_pulls_a_missing_image_first(beside: ThreadedServer, docker: Run) -> None:
    pulled: list[str] = []

    async def create(call: ScriptedCall) -> None:
        if not pulled:
            pulled.append(call.first.container.image)
            raise NO_IMAGE
        await call.answer(docker_pb2.CreateContainerResponse(id=ID))

    pull = build_pull_responses(
        {"status": "Pulling from library/shop", "id": "latest"}, {"status": "Status: Downloaded"}
    )
    agent = add_docker_agent(
        beside,
        "lab-1",
        {"CreateContainer": create, "PullImage": pull, "AttachContainer": build_run_responses(Attached)},
    )
    result = docker("run", "shop")
    assert (result.code, result.out) == (0, "")
    assert result.err.splitlines() == [
        "Unable to find image 'shop:latest' locally",
        "latest: Pulling from library/shop",
        "Status: Downloaded",
    ]
    assert agent.calls[1].first.reference == "shop:latest"


def test_run_honors_pull_never_and_pull_always(beside: ThreadedServer, docker: Run) -> None:
    agent = add_docker_agent(
        beside, "lab-1", {"CreateContainer": NO_IMAGE, "PullImage": Missing("pull access denied.", "x")}
    )
    result = docker("run", "--pull", "never", "shop")
    assert (result.code, result.err) == (125, "Error: lab-1: No such image: shop:latest.\n  → Fetch it.\n")
    assert docker("run", "--pull=always", "shop").code == 125
    assert [call.method for call in agent.calls] == ["CreateContainer", "PullImage"]


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ('exec: "nosuch": executable file not found in $PATH', 127),
        ('exec: "/etc": permission denied', 126),
        ("port is already allocated", 125),
    ],
)
def test_run_uses_docker_exit_codes_for_start_failures(
    beside: ThreadedServer, docker: Run, message: str, code: int
) -> None:
    refused = Invalid(f"OCI runtime create failed: {message}.", "Check the command.")
    created = docker_pb2.CreateContainerResponse(id=ID)
    add_docker_agent(
        beside, "lab-1", {"CreateContainer": created, "AttachContainer": refused, "StartContainer": refused}
    )
    assert docker("run", "shop", "nosuch").code == code
    result = docker("run", "-d", "shop", "nosuch")
    assert (result.code, result.out) == (code, f"{ID}\n")


@pytest.mark.parametrize(
    ("arguments", "term"),
    [
        (("-m", "3x"), "'3x'"),
        (("-v", "./x:/y"), "--volume: source './x'"),
        (("--rm", "--restart", "always"), "--rm: "),
        (("--restart", "sometimes"), "--restart: "),
        (("--mount", "type=bind,src=/a"), "--mount: 'type=bind,src=/a': the target"),
        (("--cidfile", "/tmp/id"), "--cidfile is not supported."),
        (("-it",), "The input device is not a TTY."),
        (("-e", "=x"), "--env: '=x'"),
        (("--rm=perhaps",), ""),
    ],
)
def test_invalid_run_options_are_rejected_before_any_call(docker: Run, arguments: tuple[str, ...], term: str) -> None:
    result = docker("run", *arguments, "shop")
    assert result.code in (125, 1)
    assert term in result.err


def test_run_on_several_nodes_requires_detach(beside: ThreadedServer, docker: Run) -> None:
    responses = {
        "CreateContainer": docker_pb2.CreateContainerResponse(id=ID),
        "StartContainer": docker_pb2.StartContainerResponse(),
    }
    add_docker_agent(beside, "lab-1", responses)
    add_docker_agent(beside, "lab-2", {"CreateContainer": Refused("The name is already in use.", "Choose another.")})
    result = docker("run", "--all", "shop")
    assert (result.code, result.out) == (125, "")
    assert "foreground" in result.err
    result = docker("run", "-d", "--all", "--name", "web", "shop")
    assert (result.code, result.out) == (125, f"lab-1  {ID}\n")
    assert result.err == "Error: lab-2: The name is already in use.\n  → Choose another.\n"
    entries = json.loads(docker("run", "-d", "--all", "-o", "json", "shop").out)
    assert [(entry["node"], entry["result"], (entry["error"] or {}).get("code")) for entry in entries] == [
        ("lab-1", ID, None),
        ("lab-2", None, "FAILED_PRECONDITION"),
    ]


def test_stop_reports_each_container_on_each_node(beside: ThreadedServer, docker: Run) -> None:
    async def stop(call: ScriptedCall) -> None:
        if call.first.container == "none":
            raise NO_SUCH_CONTAINER
        await call.answer(docker_pb2.StopContainerResponse())

    first_agent = add_docker_agent(beside, "lab-1", {"StopContainer": stop})
    add_docker_agent(beside, "lab-2", {"StopContainer": docker_pb2.StopContainerResponse()})
    beside.do(add_disconnected_node(beside, "lab-3"))
    result = docker("stop", "--all", "-t", "3", "shop", "none", "cache")
    assert result.code == 1, result.err
    unreachable, missing = (line for line in result.err.splitlines() if line.startswith("Error"))
    assert "lab-3 is unreachable" in unreachable
    assert missing == "Error: lab-1: No such container: none."
    assert sorted(result.out.splitlines()) == [
        "lab-1  cache",
        "lab-1  shop",
        "lab-2  cache",
        "lab-2  none",
        "lab-2  shop",
    ]
    assert {call.first.seconds for call in first_agent.calls} == {3}
    entries = json.loads(docker("stop", "--node", "lab-1", "none", "shop", "-o", "json").out)
    assert [(entry["container"], (entry["error"] or {}).get("code")) for entry in entries] == [
        ("none", "NOT_FOUND"),
        ("shop", None),
    ]


def test_removing_a_managed_container_requires_its_own_force_option(beside: ThreadedServer, docker: Run) -> None:
    async def remove(call: ScriptedCall) -> None:
        if not call.first.force:
            raise MANAGED_CONTAINER_ERROR
        await call.answer(docker_pb2.RemoveContainerResponse())

    agent = add_docker_agent(beside, "lab-1", {"RemoveContainer": remove})
    for flags in ("-fv", "--force"):
        assert docker("rm", flags, "fairlead-etcd").code == 1
    for flags in ("--fairlead", "--fairlead -f", "-f --force"):  # the last form is kept for compatibility
        result = docker("rm", *flags.split(), "fairlead-etcd")
        assert (result.code, result.out) == (0, "fairlead-etcd\n")
    assert [(call.first.kill, call.first.volumes, call.first.force) for call in agent.calls] == [
        (True, True, False),
        (True, False, False),
        (False, False, True),
        (True, False, True),
        (True, False, True),
    ]


def test_forced_rm_ignores_a_missing_container(beside: ThreadedServer, docker: Run) -> None:
    add_docker_agent(beside, "lab-1", {"RemoveContainer": NO_SUCH_CONTAINER})
    for flag in ("-f", "--force", "-fv"):
        assert docker("rm", flag, "none") == CliResult(0, "", "")
    assert docker("rm", "none").code == 1
    assert docker("rm", "-f", "none", "--node", "lab-9").code == 1, "a missing node is still an error"


@pytest.mark.parametrize(
    ("words", "seconds"),
    [((), -1), (("-t", "-1"), FOREVER_SECONDS), (("-t=1",), 1), (("--time=-1",), FOREVER_SECONDS), (("-t0",), 0)],
)
def test_stop_and_restart_forward_the_timeout(
    beside: ThreadedServer, docker: Run, words: tuple[str, ...], seconds: int
) -> None:
    responses = {
        "StopContainer": docker_pb2.StopContainerResponse(),
        "RestartContainer": docker_pb2.RestartContainerResponse(),
    }
    agent = add_docker_agent(beside, "lab-1", responses)
    assert docker("stop", *words, "db").code == docker("restart", *words, "db").code == 0
    assert [call.first.seconds for call in agent.calls] == [seconds, seconds]


def test_run_fails_if_an_older_agent_would_drop_options(beside: ThreadedServer, docker: Run) -> None:
    """An older agent knows only CreateContainer and would ignore the new fields in that request."""
    unknown_method = Invalid(
        "This agent does not know 'CreateContainerWithOptions'.", "Install an agent of that version."
    )
    agent = add_docker_agent(beside, "lab-1", {"CreateContainerWithOptions": unknown_method})
    result = docker("run", "-d", "--shm-size=1g", "shop")
    assert (result.code, result.out) == (125, "")
    assert "Install an agent" in result.err
    assert [call.method for call in agent.calls] == ["CreateContainerWithOptions"]


def test_create_warns_about_bind_source_that_exists_only_locally(
    beside: ThreadedServer, docker: Run, tmp_path: Path
) -> None:
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "file").touch()
    (tmp_path / "empty").mkdir()
    empty = [f"{tmp_path}/full", f"{tmp_path}/full/file", f"{tmp_path}/empty", f"{tmp_path}/nowhere"]
    created = docker_pb2.CreateContainerResponse(id=ID, empty_sources=empty)
    add_docker_agent(beside, "lab-1", {"CreateContainer": created})
    result = docker("create", "-v", f"{tmp_path}/full:/src", "shop")
    assert (result.code, result.out) == (0, f"{ID}\n")
    warnings = [(line.split()[0], re.findall(r"/\S+", line)[0], "lab-1" in line) for line in result.err.splitlines()]
    assert warnings == [("WARNING:", path, True) for path in empty[:2]]


@pytest.mark.parametrize(
    ("line", "name", "alternative"),
    [
        ("pause shop", "pause", "`docker pause`"),
        ("system prune -af", "system", "`docker system`"),
        ("container rename a b", "container rename", "`docker container rename`"),
        ("image prune", "image prune", "docker images -f dangling=true"),
        ("push shop:1", "push", "fairlead images push"),
    ],
)
def test_unsupported_command_suggests_an_alternative(docker: Run, line: str, name: str, alternative: str) -> None:
    """The suggestion omits the user's arguments, because it could remove more than the user expects."""
    result = docker(*line.split())
    result.expect_error(f"`fairlead docker {name}`")
    assert result.out == ""
    assert alternative in result.err.partition("\n  → ")[2]


def test_typo_never_suggests_a_mutating_command(docker: Run) -> None:
    for typo in ("stpo", "rmm", "killl"):
        assert "mean" not in docker(typo, "shop").err, "a similar command may be destructive"


def test_commit_and_tag_forward_options_to_each_node(beside: ThreadedServer, docker: Run) -> None:
    committed = docker_pb2.CommitContainerResponse(id=f"sha256:{ID}")
    agents = [
        add_docker_agent(beside, name, {"CommitContainer": committed, "TagImage": docker_pb2.TagImageResponse()})
        for name in ("lab-1", "lab-2")
    ]
    result = docker("commit", "--all", "-m", "why", "-a", "anna", "-c", "CMD a", "--pause=false", "shop", "shop:2")
    assert (result.code, result.out) == (0, f"lab-1  sha256:{ID}\nlab-2  sha256:{ID}\n")
    request = agents[1].calls[0].first
    assert (request.message, request.author, list(request.changes)) == ("why", "anna", ["CMD a"])
    assert (request.reference, request.no_pause) == ("shop:2", True)
    result = docker("tag", "--all", "shop:2", "shop:good")
    assert (result.code, result.out, result.err) == (0, "", "")


def test_pull_prints_progress_and_errors_per_node(beside: ThreadedServer, docker: Run) -> None:
    messages = build_pull_responses(
        {"status": "Pulling from library/shop", "id": "latest"},
        {"status": "Downloading", "id": "abc", "progressDetail": {"current": 1, "total": 2}},
        {"status": "Pull complete", "id": "abc", "progressDetail": {}},
        {"status": "Status: Downloaded newer image for shop:latest"},
    )
    add_docker_agent(beside, "lab-1", {"PullImage": messages})
    assert docker("pull", "shop").out.splitlines() == [
        "Using default tag: latest",
        "latest: Pulling from library/shop",
        "abc: Pull complete",
        "Status: Downloaded newer image for shop:latest",
        "docker.io/library/shop:latest",
    ]
    assert docker("pull", "-q", "reg.example.com:5000/shop@sha256:ab").out == "reg.example.com:5000/shop@sha256:ab\n"
    add_docker_agent(beside, "lab-2", {"PullImage": Missing("manifest unknown.", "Check it.")})
    result = docker("pull", "-q", "--all", "shop")
    assert (result.code, result.out) == (1, "lab-1  docker.io/library/shop:latest\n")
    assert result.err == "Error: lab-2: manifest unknown.\n  → Check it.\n"


async def add_disconnected_node(beside: ThreadedServer, name: str) -> None:
    """Add a node whose agent has never connected."""
    add_ready_node(beside.server, name)


def test_operator_cannot_stop_a_container(beside: ThreadedServer, docker: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    add_docker_agent(beside, "lab-1", {"StopContainer": docker_pb2.StopContainerResponse()})
    beside.context("eyes", Role.OPERATOR)
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "eyes")
    result = docker("stop", "--node", "lab-1", "shop")
    assert result.code == 1
    assert "operator" in result.err


@pytest.mark.parametrize(
    ("words", "agents"),
    [
        *(
            (line, START_TIMEOUT_SECONDS)
            for line in ("start a", "kill a", "rm a", "rmi a", "tag a b", "create a", "run -d a")
        ),
        *((line, START_TIMEOUT_SECONDS) for line in ("inspect a", "port a", "top a", "version", "attach a")),
        *((line, SIZE_TIMEOUT_SECONDS) for line in ("ps -s", "images", "history a")),
        ("commit a", COMMIT_TIMEOUT_SECONDS),
        ("stop -t 900 a", 900),
    ],
)
def test_agent_times_out_before_the_client(
    beside: ThreadedServer, docker: Run, monkeypatch: pytest.MonkeyPatch, words: str, agents: float
) -> None:
    """Only the agent knows what Docker is doing. The client could only report that it got no response."""
    timeouts: list[float] = []

    async def call(client: Client, method: Any, request: Any, timeout: float = 10.0) -> Any:
        if request.DESCRIPTOR.file.name.endswith("docker.proto"):
            timeouts.append(timeout)
            raise Missing("Nothing here.", "Go on.")
        return await method(request, timeout=timeout)

    add_docker_agent(beside, "lab-1", {})
    monkeypatch.setattr(Client, "call", call)
    docker(*words.split())
    assert timeouts
    assert min(timeouts) > agents + DEFAULT_TIMEOUT_SECONDS
