"""The node commands name the data and pods that are tied to a node."""

from __future__ import annotations

import json
from io import StringIO
from pathlib import Path

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_controller.api.actions.forget_node import RECONNECT_GRACE_SECONDS
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.planner.cluster_objects import HOSTNAME, build_node, build_pod, build_selector, build_volume

pytestmark = pytest.mark.slow

CLAIM, DIRECTORY, RELEASED = "shop/data-db-0", "/data/db", "/data/old"
SNAPSHOT = "lab-20260101-000000"


@pytest.fixture
def control_plane(beside: ThreadedServer, fairlead: Run, spec: Path) -> FakeAgent:
    """Cluster lab has the control plane node lab-1 and the worker web-1."""
    agent = beside.agent("lab-1", wanted_cluster="lab")
    beside.agent("web-1", wanted_cluster="lab")
    spec.write_text(f"{spec.read_text()}  workers: {{match: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    return agent


@pytest.fixture(params=["remove", "replace", "forget"])
def command(request: pytest.FixtureRequest, beside: ThreadedServer, control_plane: FakeAgent) -> list[str]:
    """A command that takes a node with local volumes out of the fleet."""
    node = {"remove": "web-1", "replace": "lab-1", "forget": "web-2"}[request.param]
    if request.param == "forget":
        add_ready_node(beside.server, node)
        beside.store(lambda repositories: repositories.claims.add(Claim("id-web-2", "lab", NodeRole.WORKER, 9)))
        beside.server.ahead = RECONNECT_GRACE_SECONDS
    add_database(control_plane, node)
    if request.param == "replace":
        # A fake agent changes no etcd members.
        return ["node", "replace", node, "--with", "web-1", "--no-wait", "--no-move-volumes"]
    return ["node", request.param, node]


def add_database(agent: FakeAgent, node: str) -> None:
    selector = build_selector(HOSTNAME, node)
    agent.objects |= {
        "nodes": [build_node("other"), build_node(node)],
        "persistentvolumes": [
            build_volume("db", selector, "data-db-0"),
            build_volume("old", selector, "x", "Released"),
        ],
        "pods": [build_pod("db-0", node, "StatefulSet", "data-db-0")],
    }


def test_volumes_are_named_before_the_prompt(
    fairlead: Run, command: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", StringIO("no\n"))
    result = fairlead(*command)
    before_prompt, prompt, _ = result.err.partition("Type the node name")
    assert (result.code, bool(prompt)) == (1, True)
    assert [before_prompt.count(name) for name in (DIRECTORY, RELEASED, "shop/db-0")] == [1, 1, 1]
    assert CLAIM in before_prompt
    assert command[2] in fairlead("node", "ls").out


def test_with_yes_volumes_are_named_on_stderr_and_in_the_closing_lines(fairlead: Run, command: list[str]) -> None:
    result = fairlead(*command, "--yes", command[2])
    assert result.code == 0, result
    for text in (result.err, result.out):
        assert all(name in text for name in (CLAIM, DIRECTORY, RELEASED)), text


def test_json_has_the_volumes(fairlead: Run, command: list[str]) -> None:
    response = json.loads(fairlead(*command, "--yes", command[2], "-o", "json").out)
    volumes = [(entry["claim"], entry["path"], entry["phase"]) for entry in response["impact"]["volumes"]]
    assert volumes == [(CLAIM, DIRECTORY, "Bound"), ("shop/x", RELEASED, "Released")]
    assert [pod["reason"] for pod in response["impact"]["pods"]] == ["LOCAL_VOLUME"]
    assert any(DIRECTORY in entry for entry in response["consequences"]), "older clients print only these"


def test_a_failed_query_is_reported_as_unknown(fairlead: Run, command: list[str], control_plane: FakeAgent) -> None:
    control_plane.listing_error = "This agent does not know that instruction."
    result = fairlead(*command, "--yes", command[2], "-o", "json")
    [unknown] = json.loads(result.out)["impact"]["unknown"]
    assert (result.code, unknown in result.err) == (0, True)


def test_drain_names_pods_that_cannot_move_even_if_they_stop_at_once(fairlead: Run, control_plane: FakeAgent) -> None:
    add_database(control_plane, "web-1")
    control_plane.objects["pods"] += [build_pod("bare", "web-1", owner=""), build_pod("pinned", "web-1")]
    template = {"template": {"spec": {"nodeName": "web-1"}}}
    control_plane.objects["replicasets"] = [{"metadata": {"namespace": "shop", "uid": "pinned"}, "spec": template}]
    result = fairlead("node", "drain", "web-1")
    assert result.code == 0
    assert all(name in result.err for name in ("shop/db-0", "shop/bare", "shop/pinned", CLAIM, DIRECTORY))
    assert RELEASED not in result.err
    assert "shop/db-0" in result.out.partition("==>")[2]


@pytest.mark.parametrize(
    ("owner", "answer", "options", "is_drained"),
    [("", "n", (), False), ("", "y", (), True), ("", "n", ("--yes",), True), ("ReplicaSet", "n", (), True)],
)
def test_drain_on_a_terminal_prompts_only_before_a_permanent_loss(
    fairlead: Run,
    control_plane: FakeAgent,
    monkeypatch: pytest.MonkeyPatch,
    owner: str,
    answer: str,
    options: tuple[str, ...],
    is_drained: bool,
) -> None:
    add_database(control_plane, "web-1")
    control_plane.objects["pods"].append(build_pod("app", "web-1", owner=owner))
    respond = control_plane._build_result
    evictions = []

    def record_eviction(instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        if instruction.HasField("drain_node"):
            evictions.append(instruction)
        return respond(instruction)

    monkeypatch.setattr(control_plane, "_build_result", record_eviction)
    monkeypatch.setattr("fairlead_cli.commands.node.drain.is_interactive", lambda: True)
    monkeypatch.setattr("sys.stdin", StringIO(f"{answer}\n"))
    result = fairlead("node", "drain", "web-1", *options)
    assert (result.code == 0, bool(evictions)) == (is_drained, is_drained)
    assert ("shop/app" in result.err) == (not owner)


def test_dry_run_of_a_drain_lists_the_pods_and_starts_nothing(fairlead: Run, control_plane: FakeAgent) -> None:
    add_database(control_plane, "web-1")
    [preview] = json.loads(fairlead("node", "drain", "web-1", "--dry-run", "-o", "json").out)
    assert [pod["reason"] for pod in preview["impact"]["pods"]] == ["LOCAL_VOLUME"]
    assert "drain-begun" not in fairlead("events", "-o", "json").out
    fairlead("node", "drain", "web-1")
    assert "drain-begun" in fairlead("events", "-o", "json").out


def test_drain_continues_after_a_control_plane_failover(
    fairlead: Run, control_plane: FakeAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_database(control_plane, "web-1")
    respond, errors = control_plane._build_result, ["", "The API server does not respond.", ""]

    def fail_once(instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        message = respond(instruction)
        if instruction.HasField("drain_node"):
            message.instruction_result.error = errors.pop(0)
            if errors:
                message.instruction_result.pods_left.pods.add(name="shop/db-0")
        return message

    monkeypatch.setattr(control_plane, "_build_result", fail_once)
    [drained] = json.loads(fairlead("node", "drain", "web-1", "-o", "json").out)
    assert [volume["path"] for volume in drained["impact"]["volumes"]] == [DIRECTORY]
    assert not errors


def test_a_node_that_has_left_its_cluster_still_has_its_volumes_named(
    fairlead: Run, control_plane: FakeAgent, spec: Path
) -> None:
    add_database(control_plane, "web-1")
    spec.write_text(spec.read_text().replace("  workers: {match: {}}\n", ""))
    assert fairlead("apply", "-f", str(spec)).code == 0
    assert DIRECTORY in fairlead("node", "remove", "web-1", "--yes", "web-1").err


def test_snapshots_on_a_control_plane_node_are_named(
    fairlead: Run, control_plane: FakeAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    respond = control_plane._build_result

    def add_snapshot(instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        message = respond(instruction)
        if instruction.HasField("list_snapshots"):
            message.instruction_result.snapshots.snapshots.add(name=SNAPSHOT)
        return message

    monkeypatch.setattr(control_plane, "_build_result", add_snapshot)
    preview = fairlead("node", "replace", "lab-1", "--with", "web-1", "-y", "--dry-run", "-o", "json")
    assert not json.loads(preview.out)["operation"]["name"]
    result = fairlead("node", "replace", "lab-1", "--with", "web-1", "--yes", "lab-1", "--no-wait", "-o", "json")
    assert json.loads(result.out)["impact"]["snapshots"] == [SNAPSHOT]
    assert SNAPSHOT in result.err


@pytest.mark.usefixtures("control_plane")
def test_a_removal_is_not_reported_as_a_revision(fairlead: Run) -> None:
    operation = json.loads(fairlead("node", "remove", "web-1", "--yes", "web-1", "-o", "json").out)["operation"]
    assert (operation["node"], operation["successor"]) == ("web-1", "")


@pytest.mark.usefixtures("control_plane")
def test_a_worker_is_not_replaced_with_a_node_that_the_spec_does_not_match(
    beside: ThreadedServer, fairlead: Run
) -> None:
    beside.agent("spare")
    assert fairlead("node", "replace", "web-1", "--with", "spare", "--yes", "web-1").code == 1
    assert "web-1" in fairlead("node", "ls").out
