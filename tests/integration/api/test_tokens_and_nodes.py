"""Join tokens and the nodes that enroll with them, over real gRPC."""

from __future__ import annotations

import grpc
import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub, TokenServiceStub
from fairlead_testing.controller.api_server import add_ready_node, run_responsive_agent
from fairlead_testing.controller.fake_agent import enroll
from fairlead_testing.controller.fleet_server import IMAGE, FleetServer
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.identity import generate_key
from fairlead_wire.security.join_token import parse_token


async def test_token_enrolls_one_server_and_records_its_node(server: FleetServer, admin: grpc.aio.Channel) -> None:
    tokens = TokenServiceStub(admin)
    created = await tokens.CreateToken(nodes_pb2.CreateTokenRequest(labels={"disk": "ssd"}, cluster="lab"))
    assert created.enrolment_endpoint == server.enrollment_endpoint
    assert created.image == IMAGE
    assert f"(umask 077; mkdir -p /var/lib/fairlead && echo '{created.secret}' >" in created.command
    assert created.command.endswith(f"{IMAGE} run --controller {server.enrollment_endpoint}")

    await enroll(server.enrollment_endpoint, created.secret, Facts("lab-1", docker_api="1.49"), generate_key())

    listed = (await tokens.ListTokens(nodes_pb2.ListTokensRequest())).tokens
    assert [(token.name, token.node, token.creator) for token in listed] == [
        (created.token.name, "nodes/lab-1", "anna")
    ]
    assert listed[0].HasField("use_time")
    node = (await NodeServiceStub(admin).GetNode(nodes_pb2.GetNodeRequest(name="nodes/lab-1"))).node
    assert (dict(node.labels), node.wanted_cluster, node.state) == (
        {"disk": "ssd"},
        "lab",
        nodes_pb2.NODE_STATE_UNREACHABLE,
    )


async def test_multi_server_token_records_last_node_and_join_count(
    server: FleetServer, admin: grpc.aio.Channel
) -> None:
    tokens = TokenServiceStub(admin)
    created = await tokens.CreateToken(nodes_pb2.CreateTokenRequest(count=2, cluster="lab"))
    states = []
    for number in (1, 2):
        await enroll(server.enrollment_endpoint, created.secret, Facts(f"lab-{number}"), generate_key())
        [token] = (await tokens.ListTokens(nodes_pb2.ListTokensRequest())).tokens
        states.append((token.count, token.joined, token.node))
    assert states == [(2, 1, "nodes/lab-1"), (2, 2, "nodes/lab-2")]
    event = await server.event("token-created")
    assert (event.cluster, "2 servers" in event.message) == ("lab", True)


async def test_token_accepts_the_cluster_resource_name(server: FleetServer, admin: grpc.aio.Channel) -> None:
    created = await TokenServiceStub(admin).CreateToken(nodes_pb2.CreateTokenRequest(cluster="clusters/lab"))
    assert created.token.cluster == "lab"


async def test_token_ttl_defaults_to_one_hour(server: FleetServer, admin: grpc.aio.Channel) -> None:
    tokens = TokenServiceStub(admin)
    for requested_ttl, expected_ttl in ((0, 3600), (90, 90)):
        token = (await tokens.CreateToken(nodes_pb2.CreateTokenRequest(ttl_seconds=requested_ttl))).token
        assert token.expire_time.seconds - token.create_time.seconds == expected_ttl


async def test_token_secret_is_not_in_lists_or_events(server: FleetServer, admin: grpc.aio.Channel) -> None:
    tokens = TokenServiceStub(admin)
    secret = parse_token((await tokens.CreateToken(nodes_pb2.CreateTokenRequest())).secret).secret
    listed = await tokens.ListTokens(nodes_pb2.ListTokensRequest())
    assert secret not in str(listed)
    assert not any(secret in event.message for event in server.events())


async def test_revoked_token_is_rejected_and_listed_as_expired(server: FleetServer, admin: grpc.aio.Channel) -> None:
    tokens = TokenServiceStub(admin)
    created = await tokens.CreateToken(nodes_pb2.CreateTokenRequest())
    for _ in range(2):  # revocation is idempotent
        await tokens.RevokeToken(nodes_pb2.RevokeTokenRequest(name=created.token.name))
    assert [event.principal for event in server.events("token-revoked")] == ["anna"]
    with pytest.raises(grpc.RpcError):
        await enroll(server.enrollment_endpoint, created.secret, Facts("lab-1"), generate_key())
    listed = (await tokens.ListTokens(nodes_pb2.ListTokensRequest())).tokens[0]
    assert listed.expire_time.seconds < created.token.expire_time.seconds


async def test_token_creation_is_in_the_event_log(server: FleetServer, admin: grpc.aio.Channel) -> None:
    await TokenServiceStub(admin).CreateToken(nodes_pb2.CreateTokenRequest(cluster="lab", labels={"zone": "a"}))
    event = await server.event("token-created")
    assert (event.principal, event.cluster) == ("anna", "lab")
    assert "zone=a" in event.message


async def test_all_token_request_problems_are_returned_together(admin: grpc.aio.Channel) -> None:
    request = nodes_pb2.CreateTokenRequest(labels={"a b": "c"}, cluster="Lab", ttl_seconds=-1)
    with pytest.raises(grpc.RpcError) as caught:
        await TokenServiceStub(admin).CreateToken(request)
    error = from_rpc_error(caught.value)
    assert isinstance(error, Invalid)
    assert [problem.where for problem in error.problems] == ["label a b", "cluster", "ttl"]


@pytest.mark.parametrize(("name", "kind"), [("tokens/none", Missing), ("none", Invalid), ("nodes/a", Invalid)])
async def test_revoking_an_unknown_or_malformed_token_name_fails(
    admin: grpc.aio.Channel, name: str, kind: type[Exception]
) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        await TokenServiceStub(admin).RevokeToken(nodes_pb2.RevokeTokenRequest(name=name))
    assert isinstance(from_rpc_error(caught.value), kind)


async def test_tokens_are_paginated_newest_first(server: FleetServer, admin: grpc.aio.Channel) -> None:
    tokens, created_names = TokenServiceStub(admin), []
    for second in range(5):
        server.ahead = second
        created_names.append((await tokens.CreateToken(nodes_pb2.CreateTokenRequest())).token.name)
    listed_names, request = [], nodes_pb2.ListTokensRequest(page_size=2)
    for size in (2, 2, 1):
        response = await tokens.ListTokens(request)
        assert len(response.tokens) == size
        listed_names += [token.name for token in response.tokens]
        request.page_token = response.next_page_token
    assert listed_names == created_names[::-1]
    assert not request.page_token


async def test_a_node_with_a_session_is_reachable(server: FleetServer, admin: grpc.aio.Channel) -> None:
    add_ready_node(server, "away")
    async with run_responsive_agent(server, "here"):
        listed = (await NodeServiceStub(admin).ListNodes(nodes_pb2.ListNodesRequest())).nodes
    states = {node.name: node.state for node in listed}
    assert states == {
        "nodes/away": nodes_pb2.NODE_STATE_UNREACHABLE,
        "nodes/here": nodes_pb2.NODE_STATE_REACHABLE,
    }
    assert next(node for node in listed if node.name == "nodes/here").HasField("last_seen_time")


async def test_orphans_of_a_node_are_named(server: FleetServer, admin: grpc.aio.Channel) -> None:
    async with run_responsive_agent(server, "one") as agent, agent.session() as session:
        await session.hello(agent.facts)
        await session.observe(Observation(Subject.ORPHAN, "fairlead-etcd"))
        await server.event("orphan-seen")
        node = (await NodeServiceStub(admin).GetNode(nodes_pb2.GetNodeRequest(name="nodes/one"))).node
    assert list(node.orphans) == ["fairlead-etcd"]


async def test_unknown_node_returns_not_found(admin: grpc.aio.Channel) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        await NodeServiceStub(admin).GetNode(nodes_pb2.GetNodeRequest(name="nodes/none"))
    error = from_rpc_error(caught.value)
    assert (type(error), error.reason) == (Missing, "NODE_NOT_FOUND")
    assert "'none'" in error.message
    assert "`fairlead node ls`" in error.next_step
