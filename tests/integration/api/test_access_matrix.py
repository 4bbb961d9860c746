"""Authorization of every API method for every role and for unauthenticated callers, over real mutual TLS."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import grpc
import pytest
import pytest_asyncio

from fairlead.api.v1 import audit_pb2, events_pb2
from fairlead_controller.api.access import RULES
from fairlead_controller.model.event import Event
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.api_server import add_ready_node, open_user_channel, run_api_server
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import USER_ROLES, Role

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLES = {method: rule.roles for method, rule in RULES.items()}
DENIAL_CODES = (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED)
# With an empty request, these methods would wait forever for their first event.
REQUESTS = {
    "/fairlead.api.v1.EventService/WatchEvents": events_pb2.WatchEventsRequest(after_id=1).SerializeToString(),
    "/fairlead.api.v1.AuditService/WatchAudit": audit_pb2.WatchAuditRequest(once=True).SerializeToString(),
}


CLIENT_STREAMING_METHODS = (
    "/TunnelRepository",
    "/Session",
    "/Relay",
    "/OpenRelay",
    "/OpenWebRelay",
    "/ServerReflectionInfo",
    "/AttachContainer",
    "/ExecContainer",
    "/BuildImage",
    "/WriteFiles",
)


async def call_for_status(channel: grpc.aio.Channel, method: str, send_request: bool = True) -> grpc.StatusCode:
    """Call a method with one request, usually empty, and return the status code.

    A stream that returns any response counts as OK.

    If `send_request` is False, nothing is written to a request stream. A call that is denied immediately accepts no
    writes, and the gRPC client would report the failed write instead of the denial.
    """
    message = REQUESTS.get(method, b"")
    call: Any
    if method.endswith(CLIENT_STREAMING_METHODS):
        call = channel.stream_stream(method, bytes, bytes)(
            _stream_request(message if send_request else None), timeout=10
        )
    else:
        call = channel.unary_stream(method, bytes, bytes)(message, timeout=10)
    try:
        async for _ in call:
            break
        return grpc.StatusCode.OK
    except grpc.RpcError as error:
        return error.code()
    finally:
        call.cancel()


async def _stream_request(message: bytes | None) -> AsyncIterator[bytes]:
    """Yield the message, or block forever if it is None."""
    if message is None:
        await asyncio.Event().wait()
    else:
        yield message


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server() -> AsyncIterator[FleetServer]:
    """One controller for all cases, with two events for WatchEvents to return."""
    async with run_api_server() as controller:
        for _ in range(2):
            controller.store.now(lambda repositories: repositories.events.append(Event("test", "Something."), 1.0))
        yield controller


async def _issue_credentials(server: FleetServer, role: Role) -> Credentials:
    return add_ready_node(server, "n1")[1] if role is Role.AGENT else server.authority.issue_user("anna", role)


@pytest.mark.parametrize("role", [*USER_ROLES, Role.AGENT])
async def test_each_method_allows_only_its_roles(server: FleetServer, role: Role) -> None:
    """test_tenant_members.py covers the tenant roles, which need a cluster."""
    async with open_channel(server.fleet_endpoint, await _issue_credentials(server, role)) as channel:
        for method, roles in sorted(ROLES.items()):
            code = await call_for_status(channel, method, role in roles)
            if role in roles:
                # Only authorization is tested here. The method may still reject the empty request as invalid.
                assert code not in (*DENIAL_CODES, grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.INTERNAL), method
            else:
                assert code in DENIAL_CODES or (code is grpc.StatusCode.UNIMPLEMENTED and not roles), method


async def test_every_method_requires_a_client_certificate(server: FleetServer) -> None:
    anonymous = Credentials(server.fleet_id, server.authority.record.certificate)
    for method in ROLES:
        async with open_channel(server.fleet_endpoint, anonymous) as channel:
            assert await call_for_status(channel, method, send_request=False) is grpc.StatusCode.UNAVAILABLE, method


async def test_certificate_from_another_ca_is_rejected(server: FleetServer) -> None:
    other = FleetCa(server.authority.now, "other").issue_user("anna", Role.ADMIN)
    forged = Credentials(server.fleet_id, server.authority.record.certificate, other.chain, other.key)
    async with open_channel(server.fleet_endpoint, forged) as channel:
        assert await call_for_status(channel, "/fairlead.api.v1.NodeService/ListNodes") is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize("method", sorted(name for name, roles in ROLES.items() if Role.AGENT in roles))
@pytest.mark.parametrize("banish", [FleetServer.revoke, None])
async def test_revoked_or_unknown_node_is_denied(
    server: FleetServer, method: str, banish: Callable[[FleetServer, str], None] | None
) -> None:
    if banish is None:
        identity = server.authority.node("never-enrolled")
    else:
        node, identity = add_ready_node(server, "n1")
        banish(server, node.id)
    async with open_channel(server.fleet_endpoint, identity) as channel:
        assert await call_for_status(channel, method, send_request=False) is grpc.StatusCode.PERMISSION_DENIED


async def test_denial_names_the_required_role(server: FleetServer) -> None:
    async with open_user_channel(server, Role.VIEWER) as channel:
        stub: Any = channel.unary_unary("/fairlead.api.v1.TokenService/CreateToken", bytes, bytes)
        with pytest.raises(grpc.RpcError) as caught:
            await stub(b"", timeout=10)
    error = from_rpc_error(caught.value)
    assert error.reason == "ROLE_TOO_LOW"
    assert all(term in error.message for term in ("anna", "viewer", "CreateToken"))
    assert "admin" in error.next_step
