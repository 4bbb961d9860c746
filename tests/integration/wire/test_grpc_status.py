"""Errors keep their next step and all their problems when sent over gRPC."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest

from fairlead_wire.errors import BY_CODE, FairleadError, Invalid, Problem, Refused, Unreachable
from fairlead_wire.protocol.grpc_status import from_rpc_error, is_fairlead_client, to_status
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import CLIENT_OPTIONS

Call = Callable[..., Awaitable[bytes]]


class NextError:
    """Holds the error that the test server returns."""

    error: FairleadError = FairleadError("")


async def fail(request: bytes, context: Any) -> None:
    await context.abort_with_status(to_status(NextError.error, is_fairlead_client(context.invocation_metadata())))


@asynccontextmanager
async def open_failing_method(options: Any = None) -> AsyncIterator[Call]:
    server = grpc.aio.server()
    methods: dict[str, Any] = {"Fail": grpc.unary_unary_rpc_method_handler(fail)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Service", methods),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=options) as channel:
        yield channel.unary_unary("/test.Service/Fail")
    await server.stop(0)


@pytest.fixture
async def call() -> AsyncIterator[Call]:
    async with open_failing_method() as method:
        yield method


async def round_trip_error(call: Call, error: FairleadError) -> FairleadError:
    """Make the server fail with the error, and return the error that the client decodes."""
    NextError.error = error
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call(b"", timeout=5)
    return from_rpc_error(caught.value)


# Causes of long errors: many problems, a proxy's HTML page in a Docker error, non-ASCII text, and invalid Unicode.
LONG_ERRORS = [
    Refused("No.", "Cure it.", [Problem(f"web-{number}", f"[memory] It has {number} MiB.") for number in range(1000)]),
    Refused("Docker said: " + "<p>Proxy</p>\n" * 1000, "Cure it."),
    Refused("Zu wenig Speicher für „größere“ Abbilder. " * 200, "Cure it.", [Problem("a", "ü" * 5000)] * 3),
    Refused("所有服务器都不可用。" * 300, "Cure it.", [Problem("节点", "内存")] * 200),
    Refused("No.", "--skip-check x " * 1000, [Problem("a", "b")]),
    Refused("half a pair: \ud800 " * 500, "Cure it.", [Problem("\udcff", "\udcff")]),
]


@pytest.mark.parametrize("error", LONG_ERRORS, ids=range(len(LONG_ERRORS)))
async def test_an_error_of_any_length_arrives_whole(error: FairleadError) -> None:
    async with open_failing_method(CLIENT_OPTIONS) as call:
        decoded = await round_trip_error(call, error)
    assert type(decoded) is Refused
    assert (decoded.message, decoded.next_step) == (_replace_surrogates(error.message), error.next_step)
    assert [str(problem) for problem in decoded.problems] == [
        _replace_surrogates(str(problem)) for problem in error.problems
    ]


@pytest.mark.parametrize("error", LONG_ERRORS, ids=range(len(LONG_ERRORS)))
async def test_client_with_small_metadata_limit_gets_a_truncated_error(error: FairleadError, call: Call) -> None:
    for _ in range(20):  # gRPC randomly drops metadata that is slightly over the limit
        decoded = await round_trip_error(call, error)
        assert type(decoded) is Refused
        assert decoded.message.startswith(_replace_surrogates(error.message)[:20])
        assert decoded.next_step.startswith(error.next_step[:9])
        assert (decoded.problems[:1] == ()) == (error.problems == ())
    if len(error.problems) == 1000:
        problem_count = len(decoded.problems) - 1
        assert problem_count > 50
        assert decoded.problems[-1].what.startswith(f"… and {1000 - problem_count} more")


async def test_message_for_other_clients_names_the_first_problems(call: Call) -> None:
    problems = [Problem(f"spec.field{number}", "is\nwrong. " * 1000) for number in range(50)]
    short, long = [(await round_trip_error(call, Invalid(text, "", problems))).message for text in ("No.", "x" * 9000)]
    for message in (short, long):
        assert [problem.where for problem in problems if f"{problem.where}:" in message] == [
            problem.where for problem in problems[:3]
        ]
        assert "47" in message
        assert "\n" not in message
    assert len(short) < 1100


def _replace_surrogates(text: str) -> str:
    return text.encode(errors="replace").decode()


async def test_error_reason_code_is_preserved(call: Call) -> None:
    assert (await round_trip_error(call, Refused("No.", reason=Reason.PLAN_CHANGED))).reason == "PLAN_CHANGED"
    assert (await round_trip_error(call, Refused("No."))).reason == "REFUSED"


@pytest.mark.parametrize("kind", BY_CODE.values())
async def test_an_error_arrives_as_it_was_raised(kind: type[FairleadError]) -> None:
    error = kind("The node is away.", "Start its agent.", [Problem("lab.yaml:3 spec", "wrong")])
    async with open_failing_method(CLIENT_OPTIONS) as call:
        received = await round_trip_error(call, error)
    assert type(received) is kind
    assert str(received) == "The node is away. Start its agent."
    assert received.problems == (Problem("lab.yaml:3 spec", "wrong"),)


async def test_connection_failure_maps_to_unreachable() -> None:
    async with grpc.aio.insecure_channel("127.0.0.1:1") as channel:
        call: Any = channel.unary_unary("/test.Service/Fail")
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call(b"", timeout=5)
    assert isinstance(from_rpc_error(caught.value), Unreachable)


def test_call_canceled_by_a_busy_server_maps_to_unreachable() -> None:
    canceled = grpc.aio.AioRpcError(grpc.StatusCode.CANCELLED, grpc.aio.Metadata(), grpc.aio.Metadata())
    assert isinstance(from_rpc_error(canceled), Unreachable)


def test_problem_is_formatted_as_one_line() -> None:
    assert str(Invalid("Two things are wrong.", problems=[Problem("a:1", "x")]).problems[0]) == "a:1: x"
