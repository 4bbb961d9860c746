"""Shell completion offers commands and options immediately, gets names from the controller, and
never prints an error.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent

# Simulates typing the arguments in bash and pressing Tab. An empty last argument is a word that is not started yet.
COMPLETION_SCRIPT = """
source <(fairlead completion bash)
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_fairlead_completion fairlead
printf '%s\\n' "${COMPREPLY[@]}"
"""


def list_completions(*arguments: str) -> list[str]:
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["bash", "--norc", "-c", COMPLETION_SCRIPT, "bash", "fairlead", *arguments]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=True)
    assert result.stderr == ""
    return result.stdout.split()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "offered"),
    [
        (("kube",), ["kubeconfig"]),
        (("cluster", "kube"), ["kubeconfigs"]),
        (("help", "kube"), ["kubeconfig"]),
        (("node", "c"), ["check", "cordon"]),
        (("node", "re"), ["reboot", "reconnect", "reject", "remove", "replace"]),
        (("get", "nodes", "-o", "w"), ["wide"]),
        (("node", "ls", "--cl"), ["--cluster"]),
        (("apply", "-f", ""), []),  # bash falls back to file names
        (("docker", "compose", ""), []),
        (("--context", ""), ["eyes", "test"]),
        (("node", "show", ""), ["lab-1"]),
        (("why", "la"), ["lab-1"]),
        (("docker", "logs", "sh"), ["shop"]),
        (("--context", "away", "node", "show", ""), []),
    ],
)
def test_completion_offers_commands_options_and_names(
    beside: ThreadedServer, words: tuple[str, ...], offered: list[str]
) -> None:
    containers = [docker_pb2.DockerContainer(names=[name]) for name in ("shop", "db")]
    add_docker_agent(beside, "lab-1", {"ListContainers": [docker_pb2.ListContainersResponse(containers=containers)]})
    context = beside.folder / "contexts" / "eyes.json"
    context.write_text((beside.folder / "contexts" / "test.json").read_text())
    assert sorted(list_completions(*words)) == offered


@pytest.mark.parametrize(
    ("shell", "begins"), [("zsh", "#compdef fairlead\n"), ("fish", "complete --command fairlead ")]
)
def test_completion_script_is_printed_for_each_shell(fairlead: Run, shell: str, begins: str) -> None:
    assert fairlead("completion", shell).out.startswith(begins)
