"""Servers that await approval: the responses they get, and how users accept or reject them."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

import grpc
import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import enroll
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.identity import PrivateKey, generate_key


@dataclass
class JoiningServer:
    """A server whose agent repeatedly tries to enroll with the same key."""

    beside: ThreadedServer
    token: str
    name: str
    cpus: int = 8
    key: PrivateKey = field(default_factory=generate_key)

    def try_enroll(self) -> FairleadError | None:
        """Try to enroll and return the error, or None if the server gets a certificate."""
        facts = Facts(self.name, cpus=self.cpus, address="192.0.2.7")
        try:
            self.beside.begin(enroll(self.beside.server.enrollment_endpoint, self.token, facts, self.key)).result()
        except grpc.RpcError as error:
            return from_rpc_error(error)
        return None


@pytest.fixture
def token(fairlead: Run) -> str:
    labels = ("--label", "size=small", "--label", "size=big if cpus>=16")
    arguments = ("--cluster", "lab", "--count", "2", "--approve", *labels)
    return str(json.loads(fairlead("token", "create", *arguments, "-o", "json").out)["token"])


def list_names(fairlead: Run, *arguments: str) -> list[str]:
    return fairlead("node", *arguments, "-o", "name").out.split()


def test_server_cannot_enroll_until_it_is_accepted(beside: ThreadedServer, fairlead: Run, token: str) -> None:
    server = JoiningServer(beside, token, "web-1", cpus=16)
    error = server.try_enroll()
    assert isinstance(error, Unreachable), "agents of every version retry on this error"
    assert "`fairlead node approve web-1`" in error.next_step
    assert list_names(fairlead, "ls") == [], "a waiting server is not a node yet"
    [waiting] = json.loads(fairlead("node", "waiting", "-o", "json").out)
    assert (waiting["address"], waiting["cluster"], waiting["labels"]) == ("192.0.2.7", "lab", {"size": "big"})
    assert waiting["name"].removeprefix("waiting/") in error.message, "users compare the fingerprint"

    accepted = fairlead("node", "accept", "web-1")
    assert (accepted.code, "web-1" in accepted.out) == (0, True)
    assert "approved" in fairlead("node", "waiting").out
    assert server.try_enroll() is None
    assert server.try_enroll() is None, "the first response may have been lost"
    assert (list_names(fairlead, "ls"), list_names(fairlead, "waiting")) == (["web-1"], [])
    [node] = json.loads(fairlead("node", "ls", "-o", "json").out)
    assert (node["labels"], node["wanted_cluster"]) == ({"size": "big"}, "lab")


def test_rejected_server_stays_rejected_and_frees_its_token_slot(
    beside: ThreadedServer, fairlead: Run, token: str
) -> None:
    stranger, *others = (JoiningServer(beside, token, name) for name in ("odd", "web-1", "web-2"))
    stranger.try_enroll()
    others[0].try_enroll()
    assert "server limit" in str(others[1].try_enroll())
    rejected = fairlead("node", "refuse", "odd")
    assert (rejected.code, "odd" in rejected.out) == (0, True)
    assert isinstance(stranger.try_enroll(), Refused)
    assert "`fairlead node approve web-2`" in str(others[1].try_enroll())
    assert list_names(fairlead, "waiting") == ["web-1", "web-2"]
    fairlead("node", "approve", "odd").expect_error("'odd'", "`fairlead node pending`")


def test_servers_with_the_same_name_are_selected_by_key(beside: ThreadedServer, fairlead: Run, token: str) -> None:
    first, second = (JoiningServer(beside, token, "web-1") for _ in range(2))
    first.try_enroll()
    second.try_enroll()
    ambiguous = fairlead("node", "accept", "web-1")
    keys = [
        entry["name"].removeprefix("waiting/") for entry in json.loads(fairlead("node", "waiting", "-o", "json").out)
    ]
    ambiguous.expect_error("'web-1'", *(key[:12] for key in keys))
    assert fairlead("node", "accept", keys[1][:12]).code == 0
    assert (first.try_enroll() is None, second.try_enroll() is None) == (False, True)
    fairlead("node", "accept", keys[0][:12]).expect_error("web-1 already exists")


def test_revoking_a_token_rejects_its_pending_servers(beside: ThreadedServer, fairlead: Run, token: str) -> None:
    server = JoiningServer(beside, token, "web-1")
    server.try_enroll()
    fairlead("node", "accept", "web-1")
    [listed_token] = json.loads(fairlead("token", "ls", "-o", "json").out)
    assert (listed_token["approve"], listed_token["label_rules"]) == (True, ["size=big if cpus>=16"])
    fairlead("token", "revoke", listed_token["name"].removeprefix("tokens/"))
    assert "was revoked" in str(server.try_enroll())
    assert list_names(fairlead, "waiting") == []


def test_invalid_label_rule_creates_no_token(fairlead: Run) -> None:
    fairlead("token", "create", "--label", "size=big if ram>=64GiB").expect_error("'ram'", "cpus", "memory")
    assert json.loads(fairlead("token", "ls", "-o", "json").out) == []
