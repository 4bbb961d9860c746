"""CLI commands keep the exit codes and JSON keys of each release."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import docker_pb2
from fairlead_cli.main import main
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.controller.snapshot_agent import run_snapshot_agent
from fairlead_testing.controller.volume_world import World
from fairlead_testing.docker_cli.scripted_agent import Answer, add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import (
    NO_SUCH_CONTAINER,
    Attached,
    Executed,
    build_frame,
    build_pull_responses,
    build_run_responses,
)
from fairlead_testing.images.small_bundle import write_bundle
from fairlead_testing.planner.preflight import build_inspection
from fairlead_testing.released import RELEASES, FairleadRelease
from fairlead_wire.errors import Invalid

pytestmark = pytest.mark.slow

FIRST_VERSIONS = {"fleet": (0, 1, 0), "control_plane": (0, 1, 0), "volumes": (0, 3, 0), "tenants": (0, 5, 0)}
"""The first release that recorded each scenario. A scenario is named after its fixture."""
FORMER_USAGE_ERRORS = {"plan"}
"""Commands that the releases rejected as incomplete, and that now have a default: ./cluster.yaml."""
UPGRADE_STEPS = {"kubeconfig lab --out lab.kubeconfig": "kubeconfig lab --out lab.kubeconfig --static"}
"""Commands with an upgrade step in the changelog, and their new form."""
ID = "57b15d62ea132046c944f5e41dd2b26d04d5569dae72387b7ea5735e958afdd4"
EVENT = {"Type": "container", "Action": "die", "Actor": {"ID": ID, "Attributes": {"name": "shop"}}, "time": 1767225600}
DOCKER_RESPONSES: dict[str, Answer] = {
    "ListContainers": docker_pb2.ListContainersResponse(
        containers=[
            docker_pb2.DockerContainer(
                id=ID, names=["shop"], image="shop:1", ports=[docker_pb2.DockerPort(private_port=80)]
            )
        ]
    ),
    "ListImages": docker_pb2.ListImagesResponse(images=[docker_pb2.DockerImage(id=f"sha256:{ID}", tags=["shop:1"])]),
    "GetImageHistory": docker_pb2.GetImageHistoryResponse(layers=[docker_pb2.DockerImageLayer(id=ID)]),
    "InspectDocker": docker_pb2.InspectDockerResponse(json=b'{"Id":"57"}'),
    "ReadLogs": [docker_pb2.ReadLogsResponse(), docker_pb2.ReadLogsResponse(data=build_frame(1, b"a line\n"))],
    "WatchStats": [docker_pb2.WatchStatsResponse(stats=[docker_pb2.DockerStats(id=ID, name="shop")])],
    "WatchDockerEvents": [docker_pb2.WatchDockerEventsResponse(data=f"{json.dumps(EVENT)}\n".encode())],
    "CreateContainer": docker_pb2.CreateContainerResponse(id=ID),
    "StartContainer": docker_pb2.StartContainerResponse(),
    "StopContainer": docker_pb2.StopContainerResponse(),
    "RestartContainer": docker_pb2.RestartContainerResponse(),
    "RemoveContainer": NO_SUCH_CONTAINER,
    "AttachContainer": build_run_responses(Attached, code=7),
    "ExecContainer": build_run_responses(Executed, code=3),
    "CommitContainer": docker_pb2.CommitContainerResponse(id=f"sha256:{ID}"),
    "TagImage": docker_pb2.TagImageResponse(),
    "PullImage": build_pull_responses({"status": "Pulling from library/shop", "id": "latest"}),
    "BuildImage": [docker_pb2.BuildImageResponse(data=json.dumps({"aux": {"ID": f"sha256:{ID}"}}).encode() + b"\n")],
}
FAILING_RESPONSES: dict[str, Answer] = {
    "CreateContainer": docker_pb2.CreateContainerResponse(id=ID),
    "AttachContainer": Invalid('OCI runtime create failed: exec: "x": executable file not found in $PATH.', "Look."),
}


@pytest.fixture
def call(beside: ThreadedServer, capfd: pytest.CaptureFixture[str]) -> Run:
    """Run the CLI and capture its output, including direct writes to the file descriptors."""

    def run(*arguments: str) -> CliResult:
        capfd.readouterr()
        code = main(arguments)
        captured = capfd.readouterr()
        return CliResult(code, captured.out, captured.err)

    return run


@pytest.fixture
def fleet(beside: ThreadedServer, spec: Path) -> None:
    """Add a suitable node, a node that fails preflight, two Docker-only nodes, and the commands' input files."""
    without_live_restore = build_inspection(hostname="lab-1", live_restore=False)
    beside.agent("lab-1", inspection=without_live_restore, labels=(("disk", "ssd"),))
    beside.agent(
        "old-1", inspection=build_inspection(docker_version="19.3.0", docker_api="1.40"), wanted_cluster="none"
    )
    add_docker_agent(beside, "box", DOCKER_RESPONSES, wanted_cluster="none")
    add_docker_agent(beside, "bad-box", FAILING_RESPONSES, wanted_cluster="none")
    write_bundle(spec.parent)
    (spec.parent / "password").write_text("of a test\n")
    (spec.parent / "Dockerfile").write_text("FROM scratch\n")


@pytest.fixture
def control_plane(beside: ThreadedServer, call: Run, spec: Path) -> None:
    """Create a cluster whose control plane node can take etcd snapshots."""
    agent = beside.agent("lab-1")
    assert call("apply", "-f", spec.name).code == 0
    beside.do(beside.keep(run_snapshot_agent(agent)))


@pytest.fixture
def volumes(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Create a cluster with the volume shop/data and its backup."""
    World(beside, monkeypatch, tmp_path)


@pytest.fixture
def tenants(beside: ThreadedServer, call: Run, spec: Path) -> None:
    """Create a cluster with the tenant shop, whose usage history has started."""
    beside.agent("lab-1")
    spec.write_text(spec.read_text() + "  tenants: {shop: {domains: [example.com]}}\n")
    assert call("apply", "-f", spec.name).code == 0
    beside.store(lambda repositories: repositories.tenant_usage.mark_seen("lab", ["shop"], beside.server.clock.now()))


def list_keys(value: Any, path: str = "") -> Iterator[str]:
    """Yield "PATH: TYPE" for each key in a JSON value."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from list_keys(inner, f"{path}.{key}")
    elif isinstance(value, list):
        yield f"{path}: list"
        for inner in value:
            yield from list_keys(inner, f"{path}[]")
    elif value is None:
        yield f"{path}: null"
    else:
        yield f"{path}: {'number' if type(value) in (int, float) else type(value).__name__}"


def describe_result(run: Run, command: str) -> dict[str, Any]:
    """Run a command and return its exit code and JSON keys, in the format of answers.yaml."""
    result = run(*shlex.split(command))
    if "json" not in command:
        return {"code": result.code}
    try:
        documents = [json.loads(result.out)]
    except ValueError:
        documents = [json.loads(line) for line in result.out.splitlines()]
    return {"code": result.code, "keys": sorted({key for document in documents for key in list_keys(document)})}


def find_breaking_changes(released: dict[str, Any], current: dict[str, Any]) -> Iterator[str]:
    """Yield the differences that can break a script. A key that was null may now have any type."""
    if released["code"] != current["code"]:
        yield f"exits with {current['code']} instead of {released['code']}"
    keys = {*current.get("keys", ()), *(f"{key.rpartition(': ')[0]}: null" for key in current.get("keys", ()))}
    yield from (f"no longer has {key}" for key in released.get("keys", ()) if key not in keys)


@pytest.mark.parametrize(
    ("release", "scenario"),
    [(release, name) for release in RELEASES for name, version in FIRST_VERSIONS.items() if release.version >= version],
    ids=str,
)
def test_released_commands_keep_exit_codes_and_json_keys(
    release: FairleadRelease, scenario: str, request: pytest.FixtureRequest, call: Run
) -> None:
    request.getfixturevalue(scenario)
    assert [
        f"{command}: {change}"
        for command, released in release.read_yaml("answers.yaml")[scenario].items()
        if command not in FORMER_USAGE_ERRORS
        for change in find_breaking_changes(released, describe_result(call, UPGRADE_STEPS.get(command, command)))
    ] == []
