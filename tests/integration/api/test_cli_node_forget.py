"""`fairlead node forget`, run interactively and from scripts."""

from __future__ import annotations

import json
import re
from io import StringIO

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_controller.api.actions.forget_node import RECONNECT_GRACE_SECONDS
from fairlead_controller.model.node import Claim, NodeRole
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node, open_user_channel
from fairlead_testing.controller.cli_runner import Run


@pytest.fixture
def away(beside: ThreadedServer) -> None:
    """An unreachable node, web-3, whose reconnect grace period has expired."""
    add_ready_node(beside.server, "web-3")
    beside.server.ahead = RECONNECT_GRACE_SECONDS


@pytest.mark.usefixtures("away")
def test_forget_lists_consequences_and_prompts_for_the_name(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    for typed, term in (("", "No node name"), ("web-1\n", "'web-1'")):
        monkeypatch.setattr("sys.stdin", StringIO(typed))
        result = fairlead("node", "forget", "web-3")
        assert (result.code, result.out.strip()) == (1, "")
        result.expect_error(term, "`--yes web-3`")
    assert re.match(r".*web-3 \(never connected\).*\n  - .*not clean up web-3", result.err)
    assert "web-3" in fairlead("node", "ls").out
    monkeypatch.setattr("sys.stdin", StringIO("web-3\n"))
    assert re.fullmatch(r"==> .*web-3.*", fairlead("node", "forget", "web-3").out.strip())
    assert "web-3" not in fairlead("node", "ls").out
    assert re.search(r"node-forgotten  web-3: .*id-web-3", fairlead("events").out)


@pytest.mark.usefixtures("away")
def test_forget_with_yes_lists_consequences_afterward(fairlead: Run) -> None:
    assert fairlead("node", "forget", "web-3", "--yes", "--dry-run").code == 0
    result = fairlead("node", "forget", "web-3", "--yes", "web-3")
    assert (result.code, result.err) == (0, "")
    assert re.match(r"==> .*web-3.*\n  - .*not clean up web-3", result.out)


@pytest.mark.usefixtures("away")
def test_forget_prints_node_and_consequences_as_json(fairlead: Run) -> None:
    result = fairlead("node", "forget", "web-3", "--yes", "web-3", "-o", "json")
    response = json.loads(result.out)
    assert (result.code, response["node"]["name"], response["node"]["id"]) == (0, "nodes/web-3", "id-web-3")
    assert response["consequences"]


@pytest.mark.usefixtures("away")
def test_forget_is_refused_before_the_prompt(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    beside.agent("lab-1")
    monkeypatch.setattr("sys.stdin", StringIO("lab-1\n"))
    result = fairlead("node", "forget", "lab-1")
    assert (result.code, result.out) == (1, "")
    assert result.err.startswith("Error: "), "neither consequences nor a prompt come first"
    result.expect_error("connected", "`fairlead node remove lab-1`")
    fairlead("node", "forget", "nowhere").expect_error("'nowhere' not found")


@pytest.mark.usefixtures("cluster", "away")
def test_cluster_delete_lists_nodes_forgotten_during_deletion(beside: ThreadedServer, fairlead: Run) -> None:
    """The user who follows the deletion has not seen the output of `node forget`, which ran elsewhere."""
    server = beside.server

    async def forget_during_deletion() -> None:
        await server.event("deletion-accepted")
        async with open_user_channel(server) as channel:
            await NodeServiceStub(channel).ForgetNode(nodes_pb2.ForgetNodeRequest(name="nodes/web-3"))

    beside.store(lambda repositories: repositories.claims.add(Claim("id-web-3", "lab", NodeRole.WORKER, 1)))
    forgetting = beside.begin(forget_during_deletion())
    deleted = fairlead("cluster", "delete", "lab", "--yes", "lab")
    forgetting.result()
    assert deleted.code == 0, deleted
    assert re.search(r"forgotten.*web-3", deleted.out.partition("==>")[2])
