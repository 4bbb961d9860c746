"""Values that PostgreSQL cannot store are rejected in the requests of users, and cleaned in the messages of agents."""

from __future__ import annotations

import math
from collections.abc import Awaitable
from typing import Any

import grpc
import pytest
from google.protobuf.message import Message
from starlette.responses import PlainTextResponse

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import clusters_pb2, docker_pb2, events_pb2, nodes_pb2, relays_pb2
from fairlead.api.v1.docker_pb2_grpc import DockerServiceStub
from fairlead.api.v1.events_pb2_grpc import EventServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead.api.v1.relays_pb2_grpc import RelayServiceStub
from fairlead_controller.api.pagination import decode_page_token, encode_page_token
from fairlead_controller.grpc_server.values import MAX_AGENT_INTEGER, check_request, clean_message
from fairlead_controller.spec.parse import parse_spec
from fairlead_controller.web.security import SecurityMiddleware
from fairlead_testing.controller.api_server import open_user_channel, run_api_server
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import MAX_KEY_BYTES, clean_key


async def get_invalid_fields(call: Awaitable[Any]) -> list[str]:
    with pytest.raises(grpc.RpcError) as caught:
        await call
    error: FairleadError = from_rpc_error(caught.value)
    assert isinstance(error, Invalid), error
    return [problem.where for problem in error.problems]


@pytest.mark.parametrize(
    ("message", "field"),
    [
        (events_pb2.ListEventsRequest(kinds=["a", "b\0"]), "kinds[1]"),
        (nodes_pb2.CreateTokenRequest(labels={"a\0": "b"}), "labels['a\\x00']"),
        (clusters_pb2.ApplyClusterRequest(source={"files": {"zone": "\0"}}), "source.files['zone']"),
        (clusters_pb2.ApplyClusterRequest(request_id="é" * (MAX_KEY_BYTES // 2 + 1)), "request_id"),
        (docker_pb2.ReadLogsRequest(since=math.nan), "since"),
    ],
)
def test_error_names_the_field(message: Message, field: str) -> None:
    with pytest.raises(Invalid) as caught:
        check_request(message)
    assert [problem.where for problem in caught.value.problems] == [field]


def test_spec_and_its_files_may_be_long() -> None:
    text = "é" * MAX_KEY_BYTES
    check_request(clusters_pb2.ApplyClusterRequest(source={"spec_yaml": text, "files": {"zone": text}}))


@pytest.mark.parametrize("clusters", [(), ("lab",)])
async def test_lookups_filters_and_streams_are_checked(clusters: tuple[str, ...]) -> None:
    async with run_api_server() as server, open_user_channel(server, clusters=clusters) as channel:
        lookup = NodeServiceStub(channel).GetNode(nodes_pb2.GetNodeRequest(name="nodes/a\0"))
        assert await get_invalid_fields(lookup) == ["name"]
        listing = EventServiceStub(channel).ListEvents(events_pb2.ListEventsRequest(node="nodes/a\0"))
        assert await get_invalid_fields(listing) == ["node"]
        docker = DockerServiceStub(channel).ListContainers(docker_pb2.ListContainersRequest(node="nodes/a\0"))
        assert await get_invalid_fields(docker) == ["node"]
        relay = RelayServiceStub(channel).OpenRelay([relays_pb2.OpenRelayRequest(target={"cluster": "clusters/a\0"})])
        assert (await get_invalid_fields(relay.read()))[0].endswith("cluster")


@pytest.mark.parametrize("key", ["a\0", "\ud800", math.nan, (math.inf, "a"), 2**63, (1.0, ["a"])])
def test_page_token_with_an_unstorable_key_is_invalid(key: Any) -> None:
    with pytest.raises(Invalid) as caught:
        decode_page_token("list", encode_page_token("list", key))
    assert caught.value.reason == Reason.PAGE_TOKEN_INVALID


@pytest.mark.parametrize(
    ("addition", "files", "where"),
    [
        ('  components: {kubelet: {args: {v: "a\\0"}}}', {}, "cluster.yaml:6 spec.components.kubelet.args.v"),
        ('  workers: {match: {"\\ud800": a}}', {}, "cluster.yaml:6 spec.workers.match.\ufffd"),
        ("  dns: {zones: {example.internal: zone}}", {"zone": "a\0"}, "zone"),
    ],
)
def test_spec_with_unstorable_text_is_invalid(addition: str, files: dict[str, str], where: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_spec(SPEC + addition, files, "cluster.yaml")
    assert [(problem.where, "must not contain" in problem.what) for problem in caught.value.problems] == [(where, True)]


@pytest.mark.parametrize(
    ("path", "query", "status"), [("/nodes/a\0", b"", 400), ("/events", b"node=%00", 400), ("/", b"q=%C3%A9%2500", 200)]
)
async def test_dashboard_rejects_nul_in_the_url(path: str, query: bytes, status: int) -> None:
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    scope = {"type": "http", "method": "GET", "path": path, "query_string": query, "headers": [(b"host", b"localhost")]}
    await SecurityMiddleware(PlainTextResponse("page"), ["localhost"])(scope, None, send)  # type: ignore[arg-type]
    assert sent[0]["status"] == status


async def test_reports_of_an_agent_are_cleaned_and_stored() -> None:
    async with run_api_server() as server:
        node, credentials = server.node("node-1")
        facts, name = Facts("node-1", os="a\0", runtimes=("\0",)), "n" * 5000
        async with FakeAgent(server.fleet_endpoint, credentials, facts).session() as session:
            await session.hello(facts)
            await session.observe(Observation(Subject.TASK, name, "\0", TaskState.FAILED, "a\0b", observed_ms=2**62))
            await server.event("task-failed")
        [report] = server.store.now(lambda repositories: repositories.observations.list_for_node(node.id))
        stored = server.store.now(lambda repositories: repositories.nodes.get(node.id))
    assert (report.name, report.hash, report.message, report.observed_ms) == (clean_key(name), "\ufffd", "a\ufffdb", 0)
    assert stored is not None
    assert (stored.facts.os, stored.facts.runtimes) == ("a\ufffd", ("\ufffd",))


def test_results_of_instructions_are_cleaned() -> None:
    result = session_pb2.InstructionResult(error="\0", assignment={"results_in": 2**63 - 1})
    clean_message(result)
    assert (result.error, result.assignment.results_in) == ("\ufffd", MAX_AGENT_INTEGER)


def test_shortened_keys_fit_and_stay_different() -> None:
    keys = {clean_key("€" * 1000 + ending) for ending in "ab"}
    assert [len(key.encode()) <= MAX_KEY_BYTES for key in keys] == [True, True]


def test_agent_protocol_has_no_map_fields() -> None:
    """`clean_message` does not handle them."""
    files = (session_pb2.DESCRIPTOR, *session_pb2.DESCRIPTOR.dependencies)
    messages = [message for file in files for message in file.message_types_by_name.values()]
    assert not [
        nested.full_name for message in messages for nested in message.nested_types if nested.GetOptions().map_entry
    ]
