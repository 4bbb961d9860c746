"""Converts between `FairleadError` and a gRPC status with details (google.rpc ErrorInfo, BadRequest, AIP-193).

A status is sent in HTTP/2 trailers. If they exceed the client's limit, the client gets RESOURCE_EXHAUSTED instead of
the error. gRPC's default limit is 8 KiB, above which errors are lost at random. Clients with Fairlead's user agent
accept `channels.MAX_ERROR_BYTES`. For other clients, long errors are truncated.

Other clients often show only the status message, so their message also names the first problems. Fairlead's clients
print the problems from the details, and would show them twice.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import grpc
from google.protobuf import any_pb2
from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status

from fairlead_wire.errors import BY_CODE, FairleadError, Problem, Unreachable
from fairlead_wire.security.channels import MAX_ERROR_BYTES, USER_AGENT

DOMAIN = "fairlead.dev"
# gRPC's 8 KiB limit, minus the trailer names and other overhead.
DEFAULT_ERROR_BYTES = 7_000
MAX_PROBLEMS_IN_MESSAGE = 3
# About 300 ASCII characters, because the trailers have the message twice.
_MAX_PROBLEM_BYTES_IN_MESSAGE = 720
_TRUNCATION_MARK = " […]"


def is_fairlead_client(metadata: Iterable[tuple[str, str | bytes]]) -> bool:
    """Return whether a call's metadata has the user agent of a client that accepts long errors and reads details."""
    user_agent = next((str(value) for key, value in metadata if key == "user-agent"), "")
    return user_agent.startswith(USER_AGENT)


def to_status(error: FairleadError, for_fairlead_client: bool = True) -> Any:
    """Convert an error to a `grpc.Status` for `context.abort_with_status`, within the client's size limit."""
    max_bytes = MAX_ERROR_BYTES if for_fairlead_client else DEFAULT_ERROR_BYTES
    summary = "" if for_fairlead_client else _summarize_problems(error.problems)
    message = _truncate_text(error.message, max_bytes // 2 - _measure_message(summary), _measure_message) + summary
    next_step = _truncate_text(error.next_step, max_bytes // 4, _measure_detail)
    remaining = (
        max_bytes
        - _measure_message(message)
        - _measure_detail(next_step)
        - _measure_detail(_build_omission_notice(len(error.problems)).what)
    )
    info = error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata={"next_step": next_step})
    details = [_pack_message(info)]
    if error.problems:
        violations = [
            error_details_pb2.BadRequest.FieldViolation(
                field=_replace_surrogates(problem.where), description=_replace_surrogates(problem.what)
            )
            for problem in _truncate_problems(error.problems, remaining)
        ]
        details.append(_pack_message(error_details_pb2.BadRequest(field_violations=violations)))
    return rpc_status.to_status(
        status_pb2.Status(code=code_pb2.Code.Value(error.code), message=message, details=details)
    )


def from_rpc_error(error: grpc.RpcError) -> FairleadError:
    """Convert a gRPC error to the `FairleadError` that the server raised.

    An error that gRPC itself generated, such as a connection failure or timeout, has no next step.
    """
    call: Any = error
    code: grpc.StatusCode = call.code()
    reason, next_step, problems = _unpack_details(_read_status(call))
    # A server that is stopping, or has too many queued calls, cancels new calls.
    error_type = Unreachable if code is grpc.StatusCode.CANCELLED else BY_CODE.get(code.name, FairleadError)
    result = error_type(call.details() or code.name, next_step, problems, reason)
    result.code = code.name
    return result


def _read_status(call: Any) -> Any:
    """Return the call's rich status, or None if no Fairlead server sent one or gRPC replaced its code."""
    try:
        return rpc_status.from_call(call) if callable(getattr(call, "trailing_metadata", None)) else None
    except ValueError:
        return None


def _unpack_details(status: Any) -> tuple[str, str, list[Problem]]:
    """Return the reason, the next step and the problems from the details of a status."""
    reason, next_step, problems = "", "", []
    for packed in status.details if status is not None else ():
        info, bad_request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
        if packed.Unpack(info):
            reason, next_step = info.reason, info.metadata.get("next_step", "")
        elif packed.Unpack(bad_request):
            problems = [Problem(item.field, item.description) for item in bad_request.field_violations]
    return reason, next_step, problems


def _summarize_problems(problems: Sequence[Problem]) -> str:
    """Return the first problems on one line of bounded size, to be appended to an error's message."""
    summary = ""
    for number, problem in enumerate(problems[:MAX_PROBLEMS_IN_MESSAGE], start=1):
        line = " ".join(str(problem).split())
        summary += f" ({number}) {_truncate_text(line, _MAX_PROBLEM_BYTES_IN_MESSAGE, _measure_message)}"
    if len(problems) > MAX_PROBLEMS_IN_MESSAGE:
        summary += f" (and {len(problems) - MAX_PROBLEMS_IN_MESSAGE} more)"
    return summary


def _truncate_problems(problems: Sequence[Problem], max_bytes: int) -> list[Problem]:
    """Return the validation errors that fit into `max_bytes` of a gRPC status, and a count of the omitted ones.

    If not even the first problem fits, its text is truncated.
    """
    included: list[Problem] = []
    for problem in problems:
        size = _measure_detail(problem.where) + _measure_detail(problem.what)
        if size > max_bytes:
            truncated = _truncate_text(problem.what, max_bytes - _measure_detail(problem.where), _measure_detail)
            if not included and len(truncated) > len(_TRUNCATION_MARK):
                included.append(Problem(problem.where, truncated))
            omitted = len(problems) - len(included)
            return [*included, _build_omission_notice(omitted)] if omitted else included
        included.append(problem)
        max_bytes -= size
    return included


def _build_omission_notice(count: int) -> Problem:
    """Return a problem that states how many problems were omitted."""
    return Problem("", f"… and {count} more (omitted because the response is too large)")


def _measure_detail(text: str) -> int:
    """Return the size in bytes of a text in the base64-encoded details, including overhead."""
    return 4 * len(text.encode(errors="replace")) // 3 + 16


def _measure_message(text: str) -> int:
    """Return the bytes that an error message takes in gRPC trailers, which carry it in the details and as text."""
    return _measure_detail(text) + sum(
        1 if 32 <= byte < 127 and byte != 37 else 3 for byte in text.encode(errors="replace")
    )


def _truncate_text(text: str, max_bytes: int, measure: Callable[[str], int]) -> str:
    """Return the text, truncated if necessary so that `measure` returns at most `max_bytes`."""
    text = _replace_surrogates(text)
    if measure(text) <= max_bytes:
        return text
    fits, too_long = 0, len(text)
    while too_long - fits > 1:
        middle = (fits + too_long) // 2
        fits, too_long = (
            (middle, too_long) if measure(text[:middle] + _TRUNCATION_MARK) <= max_bytes else (fits, middle)
        )
    return text[:fits] + _TRUNCATION_MARK


def _replace_surrogates(text: str) -> str:
    """Replace lone surrogates, which protobuf rejects. Otherwise the whole error would be lost."""
    return text.encode(errors="replace").decode()


def _pack_message(message: Any) -> any_pb2.Any:
    """Wrap a message in `google.protobuf.Any`."""
    packed = any_pb2.Any()
    packed.Pack(message)
    return packed
