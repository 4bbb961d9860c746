"""`fairlead fleet support` against a running controller and agents with scripted Docker responses."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import sys
import tarfile
import threading
from pathlib import Path

import pytest

from fairlead import Client
from fairlead.api.v1 import docker_pb2, registries_pb2
from fairlead_cli.support import node_diagnostics
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.docker_cli.scripted_agent import Answer, ScriptedCall, add_docker_agent, add_offline_node
from fairlead_wire.errors import Denied
from fairlead_wire.security.identity import Role, encode_key_pem, generate_key

pytestmark = pytest.mark.usefixtures("spec")


def build_responses(log: str = "started\n", **config: object) -> dict[str, Answer]:
    """Return the Docker responses of a node with two managed containers and one user container."""
    managed = [
        docker_pb2.DockerContainer(id=component, names=[f"fairlead-{component}"], fairlead=component)
        for component in ("kubelet", "agent")
    ]
    frame = b"\2\0\0\0" + len(log).to_bytes(4) + log.encode()
    blocks = [
        docker_pb2.ReadLogsResponse(data=frame[offset : offset + 50_000]) for offset in range(0, len(frame), 50_000)
    ]
    shop = docker_pb2.DockerContainer(id="shop", names=["shop"])
    return {
        "ListContainers": docker_pb2.ListContainersResponse(containers=[*managed, shop]),
        "InspectDocker": docker_pb2.InspectDockerResponse(json=json.dumps({"Config": config}).encode()),
        "ReadLogs": [docker_pb2.ReadLogsResponse(terminal=False), *blocks],
    }


def read_archive() -> dict[str, str]:
    """Return the files of the support archive in the current directory, and assert that the archive is private."""
    [path] = Path().glob("*.tar.gz")
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as archive:
        return {member.name.partition("/")[2]: archive.extractfile(member).read().decode() for member in archive}


async def never_respond(_: ScriptedCall) -> None:
    await asyncio.Event().wait()


def test_support_archive_is_complete_and_has_no_secrets(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    extra_yaml = (
        "  # root: PLANTED-1\n  components:\n    kubelet:\n      args:\n        vault-token: >-\n          PLANTED-2\n"
    )
    spec.write_text(spec.read_text() + extra_yaml)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    with Client() as client:
        token, key = (
            client.tokens.create_token().command.partition("FLT1-")[2][:79],
            encode_key_pem(generate_key()).decode(),
        )
        registry = registries_pb2.Registry(name="registries/registry.example", username="anna")
        client.registries.set_registry(registry=registry, password="PLANTED-3")
    log = f"joining by FLT1-{token}\n{key}nobody takes PLANTED-2 or PLANTED-4\nthe disk is full\n"
    add_docker_agent(
        beside, "web-1", build_responses(log, Env=["X=PLANTED-5", "PATH=/bin"], Cmd=["--password", "PLANTED-4"])
    )
    result = fairlead("support", "--node", "web-1")
    assert result.code == 0, result.err
    assert "web-1 (1 of 1)" in result.err
    assert "not detected" in result.out
    files = read_archive()
    for secret in ("PLANTED", token[-26:], key.splitlines()[2]):
        assert [name for name, text in files.items() if secret in text] == []
    assert files["README.txt"].endswith("Not collected:\nNothing.\n")
    assert files["nodes/web-1/fairlead-agent.log"].endswith("nobody takes [removed] or [removed]\nthe disk is full\n")
    assert json.loads(files["nodes/web-1/fairlead-kubelet.json"])["Config"]["Env"] == ["X=[removed]", "PATH=/bin"]
    assert "kubernetes: v1.37.2" in files["clusters/lab.yaml"]
    assert "revision-accepted" in files["events.json"]
    assert all(json.loads(files[f"{name}.json"]) for name in ("versions", "fleet", "nodes", "concerns", "operations"))
    assert not [name for name in files if "shop" in name]


def test_support_archive_lists_data_that_could_not_be_collected(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_diagnostics, "NODE_TIMEOUT_SECONDS", 3.0)
    add_offline_node(beside, "away")
    add_docker_agent(beside, "closed", {"ListContainers": Denied("Its policy forbids it.", "Change it.")})
    add_docker_agent(beside, "hanging", {**build_responses(), "ReadLogs": never_respond})
    add_docker_agent(beside, "loud", build_responses(f"password: {'PLANTED ' * 40_000}\nlast words\n"))
    spare = add_docker_agent(beside, "spare", build_responses())
    result, files = fairlead("support", "--max-nodes", "3"), read_archive()
    for gap in ("away: node unreachable", "closed: Its policy", "hanging: timed out", "spare: skipped"):
        assert gap in result.out
        assert gap in files["README.txt"]
    assert "nodes/hanging/fairlead-agent.json" in files
    assert files["nodes/loud/fairlead-agent.log"] == "[earlier lines omitted]\nlast words\n"
    assert (result.code, spare.calls) == (0, [])


def test_support_archive_is_limited_to_the_viewer_role(beside: ThreadedServer, fairlead: Run, cluster: str) -> None:
    add_docker_agent(beside, "a-free-one", build_responses())
    beside.context("viewer", Role.VIEWER)
    result = fairlead("--context", "viewer", "support", "--max-nodes", "1")
    assert re.search(r"lab-1: .*viewer", result.out), "control plane nodes are queried first"
    assert "clusters/lab.json" in read_archive()


def test_invalid_support_arguments_write_no_file(beside: ThreadedServer, fairlead: Run) -> None:
    add_offline_node(beside, "web-1")
    fairlead("support", "--out", "cluster.yaml").expect_error("cluster.yaml already exists")
    fairlead("support", "--out", "none/a.tar.gz").expect_error(str(Path("none").absolute()), "--out")
    fairlead("support", "--node", "web-2").expect_error("web-2 not found")
    assert {path.name for path in Path().iterdir()} == {"cluster.yaml", "zones"}


def test_ctrl_c_leaves_no_partial_archive(beside: ThreadedServer) -> None:
    called = threading.Event()

    async def hang(call: ScriptedCall) -> None:
        called.set()
        await never_respond(call)

    add_docker_agent(beside, "web-1", {**build_responses(), "ReadLogs": hang})
    program = "import signal as s, fairlead_cli.main as m; s.signal(s.SIGINT, s.default_int_handler); m.run()"
    with subprocess.Popen([sys.executable, "-c", program, "support"], stderr=subprocess.PIPE, text=True) as process:
        assert called.wait(60)
        process.send_signal(signal.SIGINT)
        assert "Traceback" not in process.communicate(timeout=20)[1]
    assert process.returncode == 130
    assert {path.name for path in Path().iterdir()} == {"cluster.yaml", "zones"}
