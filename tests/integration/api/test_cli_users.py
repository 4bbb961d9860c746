"""Users are invited, log in and are revoked."""

from __future__ import annotations

import io
import json
import re
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from fairlead_cli.connection.client import Client
from fairlead_cli.lab import product_cli
from fairlead_cli.local_state import contexts
from fairlead_testing.docker_cli.scripted_agent import add_docker_agent
from fairlead_testing.docker_cli.scripted_responses import build_endless_log_handler
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_wire.errors import Unreachable
from fairlead_wire.security.identity import Role

FAIRLEAD = str(product_cli.find_executable("fairlead"))
DAY = 86_400


@pytest.fixture
def log_in(fairlead, monkeypatch):
    def run(invitation, name, *arguments):
        content = invitation if isinstance(invitation, bytes) else invitation.encode()
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))
        result = fairlead("login", "--name", name, *arguments)
        fairlead("context", "use", "test")
        return result

    return run


def get_user_states(fairlead):
    return {user["name"]: user["state"] for user in json.loads(fairlead("user", "ls", "-o", "json").out)}


def test_an_invitation_for_an_unknown_cluster_gets_a_note(fairlead, cluster):
    invited = fairlead("user", "invite", "ben", "--cluster", "lab", "--cluster", "labb", "-o", "json")
    [note] = json.loads(invited.out)["notes"]
    assert (invited.code, "labb" in note, note in invited.err) == (0, True, True)


@pytest.mark.parametrize(
    ("options", "term"), [("operator", "logs"), ("admin", "all nodes"), ("admin --cluster lab", "registry")]
)
def test_invitation_warns_of_the_reach_of_its_role(fairlead, options, term):
    invited = fairlead("user", "invite", "ben", "--role", *options.split(), "-o", "json")
    assert term in json.loads(invited.out)["notes"][-1]


def test_revocation_names_the_invited_users_who_keep_their_access(fairlead, log_in):
    log_in(fairlead("user", "invite", "ben", "--role", "admin").out, "ben")
    log_in(fairlead("--context", "ben", "user", "invite", "carl").out, "carl")
    assert fairlead("--context", "ben", "user", "invite", "dora").code == 0
    for options in (["--dry-run"], []):
        result = fairlead("user", "revoke", "ben", *options)
        assert (result.code, "carl" in result.err, "dora" in result.err) == (0, True, False)


def test_user_is_revoked_even_if_users_cannot_be_listed(fairlead, log_in, monkeypatch):
    log_in(fairlead("user", "invite", "ben").out, "ben")
    with monkeypatch.context() as patch:
        patch.setattr(Client, "pages", AsyncMock(side_effect=Unreachable("The listing timed out.", "")))
        assert fairlead("user", "revoke", "ben").code == 0
    assert get_user_states(fairlead)["people/ben"] == "revoked"


def test_invitation_works_once_and_grants_its_role(fairlead, log_in, cluster):
    invitation = fairlead("user", "invite", "ben", "--role", "operator", "--cluster", "lab").out
    assert get_user_states(fairlead) == {"people/anna": "active", "people/ben": "invited"}
    assert re.search(r"\bben\b.*operator", log_in(invitation, "ben").out)
    assert get_user_states(fairlead)["people/ben"] == "active"
    log_in(invitation, "again").expect_error("been used")
    for command in ("status", "node ls", "why", "events", "plan -f cluster.yaml", "version", "node check lab-1"):
        assert fairlead("--context", "ben", *command.split()).code == 0, command
    fairlead("--context", "ben", "token", "ls").expect_error("operator", "only for lab", "ListTokens")
    assert 29 * DAY < json.loads(fairlead("context", "show", "ben", "-o", "json").out)["seconds_left"] <= 30 * DAY
    secret = invitation.split("@")[0].split("-")[-1]
    assert secret not in fairlead("audit", "ls").out + fairlead("events").out


def test_cluster_admin_can_create_access_and_delete_the_cluster(beside, fairlead, log_in, spec):
    beside.agent("lab-1")
    log_in(fairlead("user", "invite", "ben", "--role", "admin", "--cluster", "lab").out, "ben")
    for command in ("apply -f cluster.yaml", "kubeconfig lab", "cluster show lab", "cluster delete lab --yes lab"):
        result = fairlead("--context", "ben", *command.split())
        assert result.code == 0, result


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: text.encode("utf-8-sig"),
        lambda text: f"Hello Ben,\nhere it is: `{text.strip()}`.\nAnna",
        lambda text: f"{text[:72]}\r\n{text[72:]}",
    ],
    ids=["powershell", "notepad", "chat", "mail"],
)
def test_login_accepts_reformatted_invitations(fairlead, log_in, saved):
    assert log_in(saved(fairlead("user", "invite", "ben").out), "ben").code == 0


def test_local_login_error_does_not_consume_the_invitation(fairlead, log_in):
    invitation = fairlead("user", "invite", "ben").out
    log_in(invitation[:60], "ben").expect_error("incomplete")
    log_in(invitation, "test").expect_error("still valid", "--force")
    log_in(f"FLT1-{'a' * 52}{invitation[57:]}", "ben").expect_error("not sent")
    assert log_in(invitation, "ben").code == 0


def test_expired_invitation_is_rejected(beside, fairlead, log_in):
    invitation = fairlead("user", "invite", "ben", "--ttl", "10m").out
    beside.server.ahead = 601
    log_in(invitation, "ben").expect_error("expired")


def test_revoking_a_user_ends_their_log_stream(beside, fairlead, log_in):
    add_docker_agent(beside, "n1", {"ReadLogs": build_endless_log_handler("first line")})
    log_in(fairlead("user", "invite", "ben", "--role", "operator").out, "ben")
    with run_in_terminal(FAIRLEAD, "--context", "ben", "docker", "logs", "-f", "--node", "n1", "shop") as ben:
        ben.read_until(b"first line")
        assert "canceled: 1" in fairlead("user", "revoke", "ben").out
        code, output = ben.wait_for_exit()
    assert (code, b"revoked" in output) == (1, True)
    assert "ReadLogs nodes/n1 container=shop: PERSON_REVOKED" in fairlead("audit", "ls", "--user", "ben").out


def test_role_change_requires_revocation_and_old_certificate_stays_revoked(fairlead, log_in):
    log_in(fairlead("user", "invite", "ben", "--role", "admin").out, "old")
    friend = fairlead("--context", "old", "user", "invite", "friend", "--role", "admin").out
    assert "revoke ben` first" in fairlead("user", "invite", "ben").err
    assert "Kubeconfigs" in fairlead("user", "revoke", "ben").err
    assert get_user_states(fairlead)["people/ben"] == "revoked"
    log_in(friend, "friend").expect_error("invitation", "revoked")
    assert re.search(r"\bben\b.*viewer", log_in(fairlead("user", "invite", "ben").out, "new").out)
    assert fairlead("--context", "new", "status").code == 0
    fairlead("--context", "old", "status").expect_error("ben", "revoked")


def test_a_certificate_of_an_older_release_can_be_revoked_before_it_is_used(beside, fairlead):
    lost = beside.server.authority.issue_user("carl", Role.ADMIN, 365)
    contexts.save(replace(contexts.find("test"), name="lost", certificate=lost.chain.decode(), key=lost.key.decode()))
    assert "--unseen" in fairlead("user", "revoke", "carl").err
    assert fairlead("user", "revoke", "carl", "--unseen").code == 0
    fairlead("--context", "lost", "status").expect_error("carl", "revoked")


def test_admin_cannot_revoke_themselves(fairlead):
    assert "another admin" in fairlead("user", "revoke", "anna").err


def test_connection_is_denied_after_its_certificate_expires(beside, fairlead):
    # the TLS handshake uses the real clock, so this acts as a connection opened a month ago
    beside.server.ahead = 31 * DAY
    fairlead("node", "ls").expect_error("anna", "expired")
