"""Keeps values that a database cannot store out of the controller, for every RPC of both listeners.

A user's request with such a value is rejected, because the user can correct it. An agent's message is cleaned instead,
because the agent would send it again forever. Both are independent of the database in use.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from itertools import accumulate, islice
from typing import Any

import grpc
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from fairlead_controller.grpc_server.handlers import GuardedCall, wrap_with_guard
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import MAX_KEY_BYTES, clean_key, clean_text, describe_unstorable

LONG_TEXT_FIELDS = frozenset(
    {"spec_yaml", "files", "values_yaml", "ca_certificates", "password", "client_secret", "ticket", "code", "filter"}
)
"""The request fields that may be longer than `MAX_KEY_BYTES`. None of them is stored in an indexed column."""
MAX_AGENT_INTEGER = 2**62
"""A number from an agent, such as a revision, must still fit in 64 bits after it is incremented."""
MAX_AGENT_TIME_MS = 2**37 * 1000
"""A later time, after the year 6000, is not plausible and could overflow a date."""
MAX_REQUEST_ITEMS = 20_000
"""The limit for all lists and maps of a user's request together. Checking more would block the event loop."""
AGENT_METHOD_PREFIX = "/fairlead.agent."
_MAX_PROBLEMS = 10
_MAX_SHOWN_KEY_LENGTH = 80


class ValueInterceptor(grpc.aio.ServerInterceptor):
    """Checks the requests of users and cleans the messages of agents. It is the innermost interceptor."""

    async def intercept_service(self, continuation: Callable[[Any], Awaitable[Any]], details: Any) -> Any:
        """Wrap the method's handler. A handler of raw bytes must check the values that it decodes."""
        handler = await continuation(details)
        if handler is None or (deserialize := handler.request_deserializer) is None:
            return handler
        if not details.method.startswith(AGENT_METHOD_PREFIX):
            return wrap_with_guard(handler, _check_call)
        # A session reads its messages from the context, so only the deserializer sees all of them.
        return handler._replace(request_deserializer=lambda content: clean_message(deserialize(content)))


def check_request(request: Message) -> None:
    """Raise `Invalid` if a request has too many items, or values that a database cannot store."""
    if any(total > MAX_REQUEST_ITEMS for total in accumulate(_iter_list_lengths(request))):
        raise Invalid(
            f"The request has more than {MAX_REQUEST_ITEMS} list items.",
            "Split it into smaller requests.",
            reason=Reason.REQUEST_TOO_LARGE,
        )
    if problems := list(islice(_find_problems(request, ""), _MAX_PROBLEMS)):
        raise Invalid(
            f"The request has an invalid value in {problems[0].where}.", "Correct the value and try again.", problems
        )


def clean_message(message: Message) -> Message:
    """Repair the text and numbers of an agent's message in place, and return the message.

    Names are shortened to fit in an index, and an implausible time is set to 0, which means unknown. The agent
    protocol has no map fields.
    """
    for field, value in message.ListFields():
        kind = field.type
        if kind == FieldDescriptor.TYPE_STRING:
            if not isinstance(value, str):
                value[:] = [clean_text(text) for text in value]
            elif (cleaned := clean_key(value) if field.name == "name" else clean_text(value)) != value:
                setattr(message, field.name, cleaned)
        elif kind == FieldDescriptor.TYPE_INT64 and isinstance(value, int):
            if not 0 <= value <= MAX_AGENT_TIME_MS:
                bounded = max(-MAX_AGENT_INTEGER, min(value, MAX_AGENT_INTEGER))
                setattr(message, field.name, 0 if field.name.endswith("_ms") else bounded)
        elif kind == FieldDescriptor.TYPE_MESSAGE:
            for nested in value if field.is_repeated else (value,):
                clean_message(nested)
    return message


@asynccontextmanager
async def _check_call(call: GuardedCall) -> AsyncIterator[None]:
    """Check the request before the block, or each message of a stream when the block reads it."""
    if isinstance(call.request, AsyncIterable):
        call.request = _check_stream(call.request)
    else:
        check_request(call.request)
    yield


async def _check_stream(requests: AsyncIterable[Message]) -> AsyncIterator[Message]:
    async for request in requests:
        check_request(request)
        yield request


def _iter_list_lengths(message: Message) -> Iterator[int]:
    """Yield the length of each list and map in a message, at any depth, before visiting its items."""
    for field, content in message.ListFields():
        if field.is_repeated:
            yield len(content)
        if field.message_type is not None:
            for _, value in _list_values(field, content, ""):
                if isinstance(value, Message):
                    yield from _iter_list_lengths(value)


def _find_problems(message: Message, prefix: str) -> Iterator[Problem]:
    """Yield a problem for each value in a message, at any depth, that a database cannot store."""
    for field, content in message.ListFields():
        for path, value in _list_values(field, content, prefix + field.name):
            if isinstance(value, Message):
                yield from _find_problems(value, f"{path}.")
            elif description := _describe_problem(value, field.name in LONG_TEXT_FIELDS):
                yield Problem(path, description)


def _list_values(field: Any, content: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield the path and value of a single field, of each item of a list, or of each key and value of a map."""
    if not field.is_repeated:
        yield path, content
    elif field.message_type is not None and field.message_type.GetOptions().map_entry:
        for key in sorted(content):
            entry_path = f"{path}[{str(key)[:_MAX_SHOWN_KEY_LENGTH]!r}]"
            yield from ((entry_path, key), (entry_path, content[key]))
    else:
        yield from ((f"{path}[{index}]", item) for index, item in enumerate(content))


def _describe_problem(value: Any, can_be_long: bool) -> str:
    """Return why a scalar value is invalid, or "". The result never quotes the value, which may be a secret."""
    if isinstance(value, float) and not math.isfinite(value):
        return "must be a finite number"
    if not isinstance(value, str):
        return ""
    if character := describe_unstorable(value):
        return f"must not contain {character}"
    if not can_be_long and (size := len(value.encode())) > MAX_KEY_BYTES:
        return f"must have at most {MAX_KEY_BYTES} bytes (got {size})"
    return ""
