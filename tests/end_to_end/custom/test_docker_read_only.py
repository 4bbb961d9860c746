"""Read-only `fairlead docker` commands on Docker 29, compared with `docker` on the same node."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator

import pytest

from fairlead_cli.bringup.processes import CommandResult
from fairlead_testing.lab.cluster import LabCluster

NAME = "read-me"
IMAGE = "fairlead/kubelet:v1.37.2"
PS_COMMAND = "ps -a --filter name=^read-me$"
# Docker 29 has a new default format for `docker images`. Fairlead prints the classic table for every node.
USE_CLASSIC_TABLE = """mkdir -p ~/.docker && echo '{"imagesFormat": "table"}' > ~/.docker/config.json"""
SCRIPT = "echo out; echo err >&2; echo more; exec sleep 3600"


@pytest.fixture(scope="module")
def read_me(lab: LabCluster) -> Iterator[str]:
    """The name of a container that runs on every node and has written logs. Every node has its image."""
    for node in lab.nodes:
        lab.shell(node, USE_CLASSIC_TABLE)
        lab.shell(
            node,
            f"docker rm -f {NAME}; docker run -d --name {NAME} --label kind=read -p 127.0.0.1::80 "
            f"-v read-me-data:/data --entrypoint sh {IMAGE} -c '{SCRIPT}'",
        )
    yield NAME
    for node in lab.nodes:
        lab.shell(node, f"docker rm -fv {NAME}; docker volume rm read-me-data")


def parse_table(text: str) -> list[list[str]]:
    """Split a table into cells, and mask relative times because they change between two calls."""
    relative_time = r"(\d+ (second|minute|hour)s?|About an? (minute|hour)|Less than a second)( ago)?"
    return [re.split(r" {2,}", re.sub(relative_time, "N", line)) for line in text.splitlines()]


def assert_matches_docker(lab: LabCluster, command: str, node: str = "") -> str:
    """Assert that `docker` on the node prints the same as `fairlead docker`, and return the output."""
    node = node or lab.node
    args = [arg.strip("'") for arg in re.findall(r"'[^']*'|\S+", command)]
    docker_output = lab.shell(node, f"docker {command}")
    result = lab.fairlead("docker", args[0], "--node", node, *args[1:])
    actual, expected = parse_table(result.output), parse_table(docker_output)
    if args[0] == "images":  # Images with the same creation time are listed in any order.
        actual, expected = sorted(actual), sorted(expected)
    assert (result.code, actual) == (0, expected), result.errors
    return result.output


@pytest.mark.usefixtures("read_me")
@pytest.mark.parametrize(
    "command",
    [
        PS_COMMAND,
        "images --filter dangling=false",
        "history fairlead/kubelet:v1.37.2",
        f"inspect {NAME}",
        f"logs -t --since 24h {NAME}",
    ],
)
def test_output_matches_docker(lab: LabCluster, command: str) -> None:
    """A sample only: tests/integration/api compares all commands and options on one Docker Engine."""
    for node in lab.nodes:
        assert_matches_docker(lab, command, node)


@pytest.mark.usefixtures("read_me")
def test_logs_keep_stdout_and_stderr_separate(lab: LabCluster) -> None:
    result = lab.fairlead("docker", "logs", "--node", lab.node, NAME)
    assert (result.output, result.errors) == ("out\nmore\n", "err\n")


@pytest.mark.usefixtures("read_me")
def test_commands_cover_all_nodes_at_once(lab: LabCluster) -> None:
    nodes = lab.nodes
    ps_lines = lab.fairlead("docker", "ps", "--all", "-f", f"name=^{NAME}$").output.splitlines()
    assert [line.split()[0] for line in ps_lines] == ["NODE", *nodes]
    logs = lab.fairlead("docker", "logs", "--cluster", lab.name, NAME).output
    assert sorted(logs.splitlines()) == sorted(f"{node}  {word}" for node in nodes for word in ("out", "more"))
    entries = json.loads(lab.fairlead("docker", "images", "--all", "-o", "json").output)
    assert [entry["node"] for entry in entries] == nodes
    assert all(IMAGE in [tag for image in entry["images"] for tag in image["tags"]] for entry in entries)


def test_ps_marks_managed_containers(lab: LabCluster) -> None:
    output = lab.fairlead("docker", "ps", "--node", lab.node).output
    assert re.search(r"PORTS +FAIRLEAD +NAMES$", output.splitlines()[0])
    assert re.search(r" kubelet +fairlead-kubelet$", output, re.MULTILINE)
    assert re.search(r" agent +fairlead-agent$", output, re.MULTILINE)


@pytest.mark.usefixtures("read_me")
def test_stats_prints_a_row_for_each_node(lab: LabCluster) -> None:
    lines = lab.fairlead("docker", "stats", "--all", "--no-stream", NAME).output.splitlines()
    assert lines[0].split()[:3] == ["NODE", "CONTAINER", "ID"]
    for line, node in zip(lines[1:], lab.nodes, strict=True):
        assert re.match(rf"{node} +[0-9a-f]{{12}} +{NAME} +\d+\.\d\d% +\d.*iB / \d.*iB +\d", line)


def test_a_log_is_followed_as_it_is_written(lab: LabCluster) -> None:
    node, name = lab.node, "read-me-now"
    script = "echo one; while [ ! -e /go ]; do sleep 0.1; done; echo two; exec sleep 3600"
    start = f"docker run -d --name {name} --entrypoint sh {IMAGE} -c '{script}'"
    lab.shell(lab.node, f"docker rm -f {name}; {start}")
    with lab.start("fairlead", "docker", "logs", "-f", "--node", node, name) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "one\n"
            lab.shell(lab.node, f"docker exec {name} sh -c ': > /go'")
            start_time = time.monotonic()
            assert process.stdout.readline() == "two\n"
            assert time.monotonic() - start_time < 5
        finally:
            process.kill()
            lab.shell(lab.node, f"docker rm -f {name}")


def test_missing_container_is_reported(lab: LabCluster) -> None:
    result: CommandResult = lab.fairlead("docker", "logs", "--node", lab.node, "none")
    assert result.code == 1
    assert re.match(rf"Error: {lab.node}: .*none.*\n  → ", result.errors)
