"""`fairlead docker` does not make a node pull Fairlead's own images, even if its agent is too old to refuse."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent
from fairlead_wire.errors import Missing

KUBELET = "fairlead/kubelet:v1.37.3"
NO_IMAGE = Missing(f"No such image: {KUBELET}.")


@pytest.mark.parametrize("command", [("pull",), ("run", "-d"), ("run", "-d", "--pull", "always")])
def test_pull_and_run_are_refused(beside: ThreadedServer, docker: Run, command: tuple[str, ...]) -> None:
    agent = add_docker_agent(beside, "lab-1", {"CreateContainer": NO_IMAGE})
    result = docker(*command, "--node", "lab-1", KUBELET)
    assert result.code != 0
    assert "fairlead images bundle" in result.err
    assert "PullImage" not in [call.method for call in agent.calls]


@pytest.mark.parametrize(
    "dockerfile",
    [
        f"FROM {KUBELET}",
        f"from --platform=linux/amd64 docker.io/{KUBELET} AS base",
        f"FROM scratch\nCOPY --from={KUBELET} /a /a",
        'ARG OWNER="fairlead"\nFROM ${OWNER}/kubelet',
        "ARG BASE=debian\nFROM $BASE",
        "ARG UNSET\nFROM ${UNSET:-fairlead/agent}",
    ],
)
def test_a_build_does_not_pull_a_base_image(
    beside: ThreadedServer, docker: Run, tmp_path: Path, dockerfile: str
) -> None:
    agent = add_docker_agent(beside, "lab-1", {"InspectDocker": NO_IMAGE})
    (tmp_path / "Dockerfile").write_text(dockerfile)
    result = docker("build", "--node", "lab-1", "--build-arg", f"BASE={KUBELET}", str(tmp_path))
    assert result.code != 0
    assert [call.method for call in agent.calls] == ["InspectDocker"]


@pytest.mark.parametrize(("flags", "builds"), [((), True), (("--pull",), False)])
def test_a_build_uses_a_base_image_that_the_node_has(
    beside: ThreadedServer, docker: Run, tmp_path: Path, flags: tuple[str, ...], builds: bool
) -> None:
    agent = add_docker_agent(beside, "lab-1", {"InspectDocker": docker_pb2.InspectDockerResponse(json=b"{}")})
    (tmp_path / "Dockerfile").write_text(f"FROM {KUBELET}")
    docker("build", "--node", "lab-1", *flags, str(tmp_path))
    assert ("BuildImage" in [call.method for call in agent.calls]) is builds
