"""A mutating call that meets a controller restart is retried with the same request ID or reported."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest
from grpc.aio import AioRpcError, Metadata

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.local_state.contexts import Context
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.grpc_status import to_status

CONNECTION_RESET = ("recvmsg:Connection reset by peer", grpc.StatusCode.UNAVAILABLE)
CONNECTION_REFUSED = ("failed to connect to all addresses; last error: Connection refused", grpc.StatusCode.UNAVAILABLE)
CONTEXT = Context("lab", "192.0.2.1:7071", "fleet", "authority", "certificate", "key")


def build_transport_error(details: str, code: grpc.StatusCode) -> AioRpcError:
    return AioRpcError(code, Metadata(), Metadata(), details)


def build_controller_error(error: FairleadError) -> AioRpcError:
    status = to_status(error)
    return AioRpcError(status.code, Metadata(), Metadata(*status.trailing_metadata), status.details)


def build_failing_method(*errors: AioRpcError) -> tuple[Callable[..., Awaitable[str]], list[str]]:
    """Return a method that raises `errors` in turn and then succeeds, and the list of request IDs that it receives."""
    remaining, request_ids = list(errors), []

    async def call(request: Any, timeout: float) -> str:
        request_ids.append(request.request_id)
        if remaining:
            raise remaining.pop(0)
        return "accepted"

    return call, request_ids


async def call_with_retries(rpc: Callable[..., Awaitable[str]]) -> str:
    async def skip_sleep(seconds: float) -> None:
        assert seconds > 0

    async with grpc.aio.insecure_channel("192.0.2.1:1") as channel:
        request = clusters_pb2.ApplyClusterRequest(request_id="one")
        return await Client(CONTEXT, channel).call_again(rpc, request, rest=skip_sleep)


async def test_interrupted_call_is_retried_with_same_request_id() -> None:
    rpc, request_ids = build_failing_method(
        build_transport_error(*CONNECTION_RESET),
        build_transport_error(*CONNECTION_REFUSED),
        build_transport_error(*CONNECTION_REFUSED),
    )
    assert await call_with_retries(rpc) == "accepted"
    assert request_ids == ["one"] * 4


async def test_unreachable_controller_fails_immediately() -> None:
    rpc, request_ids = build_failing_method(build_transport_error(*CONNECTION_REFUSED))
    with pytest.raises(Unreachable, match="Cannot connect"):
        await call_with_retries(rpc)
    assert len(request_ids) == 1


@pytest.mark.parametrize("error", [Refused("A change is in progress.", "Wait."), Unreachable("No node.", "Retry.")])
async def test_controller_errors_are_not_retried(error: FairleadError) -> None:
    rpc, request_ids = build_failing_method(build_controller_error(error))
    with pytest.raises(type(error), match=error.message):
        await call_with_retries(rpc)
    assert len(request_ids) == 1


async def test_unimplemented_method_reports_older_controller() -> None:
    rpc, _ = build_failing_method(build_transport_error("Method not found!", grpc.StatusCode.UNIMPLEMENTED))
    with pytest.raises(FairleadError, match="older") as caught:
        await call_with_retries(rpc)
    assert "`fairlead version`" in caught.value.next_step


@asynccontextmanager
async def serve_without_responding(speaks_grpc: bool) -> AsyncIterator[str]:
    """Yield the endpoint of a server that accepts connections and never responds.

    With `speaks_grpc`, it is a gRPC server whose method hangs. Otherwise it is a bare socket.
    """
    finished = asyncio.Event()

    async def hang(*_: Any) -> None:
        await finished.wait()

    if speaks_grpc:
        server = grpc.aio.server()
        handler: Any = grpc.unary_unary_rpc_method_handler(hang)
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Service", {"Never": handler}),))
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        yield f"127.0.0.1:{port}"
        finished.set()
        await server.stop(0)
    else:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            yield f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.mark.parametrize(("speaks_grpc", "term"), [(True, "0.5 s"), (False, "Cannot connect")])
async def test_timeout_is_distinguished_from_unreachable_controller(speaks_grpc: bool, term: str) -> None:
    async with serve_without_responding(speaks_grpc) as endpoint, grpc.aio.insecure_channel(endpoint) as channel:
        with pytest.raises(Unreachable) as caught:
            await Client(CONTEXT, channel).call(channel.unary_unary("/test.Service/Never"), b"", timeout=0.5)
    assert term in caught.value.message
    assert "192.0.2.1:7071 (context lab)" in caught.value.message
    assert ("may still" in caught.value.next_step) is speaks_grpc
