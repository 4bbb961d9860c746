"""The steps and etcd API calls that add and remove etcd members."""

from __future__ import annotations

import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.components.etcd_members import (
    MAINTENANCE_API_PATH,
    MEMBER_API_PATH,
    EtcdMembershipClient,
    choose_next_call,
    describe_pending_change,
)
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_wire.protocol.etcd_members import (
    NO_CHANGE,
    Member,
    MembershipChange,
    decode_members,
    encode_change,
    encode_members,
)

URL_A, URL_B = "https://192.0.2.1:2380", "https://192.0.2.2:2380"
FIRST, SECOND = Member("1f", URL_A, "a"), Member("2a", URL_B, "b")
JOIN, LEAVE = MembershipChange(join=URL_B), MembershipChange(leave="2a")


@pytest.mark.parametrize(
    ("members", "change", "step", "complete"),
    [
        ((FIRST,), NO_CHANGE, None, True),
        ((FIRST,), JOIN, ("add", {"peerURLs": [URL_B], "isLearner": True}), False),
        ((FIRST, Member("2a", URL_B, learner=True)), JOIN, None, False),
        ((FIRST, Member("2a", URL_B, "b", learner=True)), JOIN, ("promote", {"ID": "42"}), False),
        ((FIRST, SECOND), JOIN, None, True),
        ((FIRST, SECOND), LEAVE, ("remove", {"ID": "42"}), True),
        ((FIRST,), LEAVE, None, True),
    ],
    ids=["nothing", "not there", "not started", "copies", "votes", "to leave", "has left"],
)
def test_next_membership_step_follows_from_members_and_change(
    members: tuple[Member, ...], change: MembershipChange, step: object, complete: bool
) -> None:
    assert choose_next_call(members, change) == step
    assert (describe_pending_change(members, change) == "") is complete


async def test_membership_is_changed_through_etcd_api(tmp_path: Path) -> None:
    ca = DirectoryCa(tmp_path)
    etcd = StubHttpServer(ca)
    client = EtcdMembershipClient(str(ca.issue_leaf("operator")), str(ca.path), port=etcd.port)
    member_list = {
        "members": [
            {"ID": "31", "name": "a", "peerURLs": [URL_A]},
            {"ID": "42", "peerURLs": [URL_B], "isLearner": True},
        ]
    }
    etcd.answers[f"{MEMBER_API_PATH}/list"] = (200, json.dumps(member_list))
    try:
        result = await client.apply(encode_change(JOIN))
        assert decode_members(result.payload) == (FIRST, Member("2a", URL_B, learner=True))
        assert (result.applied, result.retry) == (False, True)
        assert URL_B in result.message
        member_list["members"][1]["name"] = "b"
        etcd.answers[f"{MEMBER_API_PATH}/list"] = (200, json.dumps(member_list))
        etcd.answers[f"{MEMBER_API_PATH}/promote"] = (
            400,
            '{"code":9,"message":"etcdserver: can only promote a learner"}',
        )
        result = await client.apply(encode_change(JOIN))
        assert "can only promote a learner" in result.message
        assert (result.applied, result.retry) == (False, True)
    finally:
        client.close()
        etcd.close()
    assert [request.path for request in etcd.requests][-2:] == [f"{MEMBER_API_PATH}/list", f"{MEMBER_API_PATH}/promote"]
    assert etcd.requests[-1].client == "operator"


async def test_members_are_listed_only_with_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    """A partitioned member would otherwise report its outdated list, on which the controller deletes data."""
    calls = Mock(request=AsyncMock(return_value=(200, "{}")))
    monkeypatch.setattr("fairlead_agent.components.etcd_members.HttpCalls", lambda *_: calls)
    await EtcdMembershipClient("client.crt", "ca.crt").apply(encode_change(NO_CHANGE))
    assert json.loads(calls.request.call_args.args[2]) == {"linearizable": True}


@pytest.mark.parametrize(
    ("leader", "voters", "targets"),
    [("31", ["31", "53"], ["53"]), ("53", ["31", "53"], []), ("31", ["31"], []), (None, [], [])],
    ids=["leader", "follower", "only voter", "no etcd"],
)
async def test_only_a_leader_transfers_leadership_to_another_voter(monkeypatch, leader, voters, targets) -> None:
    members = [{"ID": "42", "name": "learner", "isLearner": True}, *({"ID": id_, "name": id_} for id_ in voters)]
    status = {"header": {"member_id": "31"}, "leader": leader}
    responses = {
        f"{MAINTENANCE_API_PATH}/status": (200, json.dumps(status)) if leader else (0, "Connection refused"),
        f"{MEMBER_API_PATH}/list": (200, json.dumps({"members": members})),
        f"{MAINTENANCE_API_PATH}/transfer-leadership": (500, "timed out"),  # must not prevent a reboot
    }
    calls = Mock(request=AsyncMock(side_effect=lambda _method, path, *_: responses[path]))
    monkeypatch.setattr("fairlead_agent.components.etcd_members.HttpCalls", lambda *_: calls)
    await EtcdMembershipClient("client.crt", "ca.crt").transfer_leadership()
    bodies = [json.loads(call.args[2]) for call in calls.request.call_args_list]
    assert [body["targetID"] for body in bodies if "targetID" in body] == targets


@pytest.mark.parametrize(
    ("leader", "failed", "targets"),
    [("31", "", "53"), ("75", "", "31"), ("53", "64", "64 75"), ("53", "31 64 75", "64 75 31")],
)
async def test_leadership_passes_around_the_voters_and_skips_a_failed_one(monkeypatch, leader, failed, targets) -> None:
    members = [{"ID": id_, "name": id_} for id_ in ("31", "53", "64", "75")]
    tried = []

    async def respond(_method, _path, body, _content_type):
        if target := json.loads(body).get("targetID"):
            tried.append(target)
        content = {"header": {"member_id": leader}, "leader": leader, "members": members}
        return 500 if target in failed.split() else 200, json.dumps(content)

    monkeypatch.setattr("fairlead_agent.components.etcd_members.HttpCalls", lambda *_: Mock(request=respond))
    await EtcdMembershipClient("client.crt", "ca.crt").transfer_leadership()
    assert tried == targets.split()


def test_member_report_is_independent_of_order() -> None:
    assert encode_members((SECOND, FIRST)) == encode_members((FIRST, SECOND))
