"""Mutating `fairlead docker` commands on Docker 29, checked with `docker` on the same nodes."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.lab import product_cli
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_testing.lab.cluster import LabCluster

IMAGE = "fairlead/kubelet:v1.37.2"
NAME = "change-me"
LOOP_SCRIPT = "trap 'exit 9' TERM; echo up; while :; do sleep 0.1; done"
SHELL_ARGS = ("--entrypoint", "sh", IMAGE)


@pytest.fixture(autouse=True)
def clean(lab: LabCluster) -> Iterator[None]:
    """Remove the test's containers and images before and after each test."""
    script = (
        f"docker rm -fv $(docker ps -aqf name=^{NAME}) || true;"
        f" docker rmi -f $(docker images -q '{NAME}*' | sort -u) || true"
    )
    for node in lab.nodes:
        lab.shell(node, script)
    yield
    for node in lab.nodes:
        lab.shell(node, script)


def run_docker(lab: LabCluster, verb: str, *args: str) -> CommandResult:
    """Run a `fairlead docker` command on the first node."""
    return lab.fairlead("docker", verb, "--node", lab.node, *args)


def inspect_on_node(lab: LabCluster, format: str, name: str = NAME, node: str = "") -> str:
    """Return the output of `docker inspect`, run directly on a node."""
    return lab.shell(node or lab.node, f"docker inspect -f '{format}' {name}").strip()


def test_run_returns_the_output_and_exit_code_of_its_command(lab: LabCluster) -> None:
    script = "echo out; echo err >&2; exit 7"
    result = run_docker(lab, "run", "--rm", *SHELL_ARGS, "-c", script)
    assert (result.code, result.output, result.errors) == (7, "out\n", "err\n")
    assert run_docker(lab, "run", "--rm", "--entrypoint", "nosuch", IMAGE).code == 127
    assert run_docker(lab, "run", "--rm", "--entrypoint", "/etc", IMAGE).code == 126
    assert run_docker(lab, "run", "--rm", "nosuch.invalid/image").code == 125


def test_container_lifecycle_commands_work_on_all_nodes(lab: LabCluster) -> None:
    nodes = lab.nodes
    lines_per_node = [f"{node}  {NAME}" for node in nodes]

    def list_output_lines(*args: str) -> list[str]:
        result = lab.fairlead("docker", *args)
        assert result.ok, result.errors
        return sorted(result.output.splitlines())

    run_lines = list_output_lines("run", "-d", "--all", "--name", NAME, "-e", "A=1", *SHELL_ARGS, "-c", LOOP_SCRIPT)
    for line, node in zip(run_lines, nodes, strict=True):
        assert line == f"{node}  {inspect_on_node(lab, '{{.Id}}', node=node)}"
    assert list_output_lines("exec", "--all", NAME, "sh", "-c", "echo $A") == [f"{node}  1" for node in nodes]
    assert list_output_lines("stop", "--all", NAME) == lines_per_node
    for node in nodes:
        assert inspect_on_node(lab, "{{.State.Status}} {{.State.ExitCode}}", node=node) == "exited 9"
    assert list_output_lines("start", "--all", NAME) == lines_per_node
    assert list_output_lines("restart", "--all", "-t", "1", NAME) == lines_per_node
    assert [line.split()[0] for line in list_output_lines("ps", "--all", "-f", f"name=^{NAME}$")[1:]] == nodes
    lab.shell(nodes[-1], f"docker rm -f {NAME}")
    partial_result = lab.fairlead("docker", "start", "--all", NAME)
    assert (partial_result.code, sorted(partial_result.output.splitlines())) == (1, lines_per_node[:-1])
    assert re.match(rf"Error: {nodes[-1]}: No such container", partial_result.errors)
    assert list_output_lines("rm", "-f", "--all", NAME) == lines_per_node[:-1]


def test_committed_and_tagged_image_can_be_run(lab: LabCluster) -> None:
    assert run_docker(lab, "run", "--name", NAME, *SHELL_ARGS, "-c", "echo changed >/file").ok
    change = 'ENTRYPOINT ["cat", "/file"]'
    committed = run_docker(lab, "commit", "-m", "why", "-c", change, "--no-pause", NAME, f"{NAME}:one")
    assert committed.output.strip() == inspect_on_node(lab, "{{.Id}}", f"{NAME}:one")
    assert run_docker(lab, "tag", f"{NAME}:one", f"{NAME}:two").ok
    assert lab.shell(lab.node, f"docker run --rm {NAME}:two") == "changed\n"
    assert run_docker(lab, "run", "--rm", f"{NAME}:two").output == "changed\n"


def test_build_runs_on_all_nodes(lab: LabCluster, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(f'FROM {IMAGE}\nARG A\nRUN echo "is $A" >/file\nCOPY . /c/\nENTRYPOINT []\n')
    (tmp_path / ".dockerignore").write_text("big\n")
    (tmp_path / "big").write_bytes(bytes(5_000_000))
    (tmp_path / "small").write_text("small\n")
    result = lab.fairlead("docker", "build", "--all", "-t", NAME, "--build-arg", "A=it", str(tmp_path))
    assert result.code == 0, result.errors
    for node in lab.nodes:
        assert f'{node}  Step 3/5 : RUN echo "is $A" >/file' in result.output.splitlines()
        assert (
            lab.shell(node, f"docker run --rm {NAME} sh -c 'cat /file; cd /c; echo *'") == "is it\nDockerfile small\n"
        )
    (tmp_path / "Dockerfile").write_text(f"FROM {IMAGE}\nRUN exit 3\n")
    failed = run_docker(lab, "build", str(tmp_path))
    assert failed.code == 1
    assert "returned a non-zero code: 3" in failed.errors


def test_interactive_commands_work_in_a_terminal(lab: LabCluster) -> None:
    command = (str(product_cli.find_executable("fairlead")), "--context", lab.name, "docker")
    node_args = ("--node", lab.node)
    with run_in_terminal(
        *command, "run", "-it", *node_args, "--name", NAME, *SHELL_ARGS, rows=33, columns=99
    ) as terminal:
        terminal.read_until(b"# ")
        terminal.send_keys(b"stty size\r")
        terminal.read_until(b"33 99\r\n")
        terminal.send_keys(b"cat\r")
        terminal.read_until(b"cat\r\n")
        terminal.send_keys(b"\x03")
        terminal.read_until(b"^C")
        terminal.resize_window(44, 111)
        terminal.send_keys(b"until [ \"$(stty size)\" = '44 111' ]; do sleep 0.1; done; echo si''zed\r")
        terminal.read_until(b"sized\r\n")
        terminal.send_keys(b"\x10\x11")
        assert terminal.wait_for_exit()[0] == 0
    assert inspect_on_node(lab, "{{.State.Status}}") == "running"
    with run_in_terminal(*command, "exec", "-it", *node_args, NAME, "sh") as terminal:
        terminal.read_until(b"# ")
        terminal.send_keys(b"exit 6\r")
        assert terminal.wait_for_exit()[0] == 6
    with run_in_terminal(*command, "attach", *node_args, NAME) as terminal:
        terminal.send_keys(b"exit 5\r")
        assert terminal.wait_for_exit()[0] == 5


def test_exec_round_trips_large_binary_input(lab: LabCluster) -> None:
    assert run_docker(lab, "run", "-d", "--name", NAME, *SHELL_ARGS, "-c", LOOP_SCRIPT).ok
    command = [str(product_cli.find_executable("fairlead")), "--context", lab.name, "docker", "exec", "-i"]
    payload = bytes(range(256)) * 40_000
    result = subprocess.run(
        [*command, "--node", lab.node, NAME, "cat"], input=payload, capture_output=True, timeout=120, check=False
    )
    assert (result.returncode, result.stdout == payload, result.stderr) == (0, True, b"")


def test_managed_containers_are_protected_unless_forced(lab: LabCluster) -> None:
    """With `--force`, the container is restarted and an event records the request."""
    managed_container = "fairlead-coredns"
    for args in (("stop", managed_container), ("restart", managed_container), ("rm", "-f", managed_container)):
        refused = run_docker(lab, *args)
        assert refused.code == 1
        assert managed_container in refused.errors
        assert "--fairlead" in refused.errors
    assert run_docker(lab, "restart", "--force", "-t", "1", managed_container).ok
    events = json.loads(lab.fairlead("events", "-n", "50", "-o", "json").output)
    messages = [event["message"] for event in events if event["kind"] == "docker-called"]
    assert any(re.search(f"restart .*{managed_container}.*forced", message) for message in messages), messages
