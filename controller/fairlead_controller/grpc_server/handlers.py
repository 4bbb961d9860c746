"""Method handlers of gRPC's Python server, remade around another behaviour: the one table of their four kinds.

An interceptor sees no peer, a wrapped handler does; so what has to run before a method is put around it here.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterable, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from dataclasses import dataclass
from typing import Any

import grpc

_MAKERS: dict[tuple[bool, bool], tuple[str, Callable[..., Any]]] = {
    (False, False): ("unary_unary", grpc.unary_unary_rpc_method_handler),
    (False, True): ("unary_stream", grpc.unary_stream_rpc_method_handler),
    (True, False): ("stream_unary", grpc.stream_unary_rpc_method_handler),
    (True, True): ("stream_stream", grpc.stream_stream_rpc_method_handler),
}


def handler(requests: bool, answers: bool, behaviour: Any) -> Any:
    """A method whose requests and answers stay bytes; `requests`, `answers`: whether these are streams."""
    return _MAKERS[requests, answers][1](behaviour, None, None)


@dataclass
class Call:
    """What a guard may look at. `request` is a message, or an iterator of them."""

    request: Any
    context: Any

    async def peek(self) -> Any:
        """The request, or the first of a stream, which the method still gets; None if a stream has none."""
        if not isinstance(self.request, AsyncIterable):
            return self.request
        rest = aiter(self.request)
        first = await anext(rest, None)
        self.request = _again(first, rest)
        return first


async def _again(first: Any, rest: AsyncIterator[Any]) -> AsyncIterator[Any]:
    if first is not None:
        yield first
        async for request in rest:
            yield request


def guarded(handler: Any, guard: Callable[[Call], AbstractAsyncContextManager[None]]) -> Any:
    """The same method inside of `guard`, in one task, with all that it sends."""
    kind, maker = _MAKERS[handler.request_streaming, handler.response_streaming]
    inner = getattr(handler, kind)

    async def behaviour(request: Any, context: Any) -> Any:
        call = Call(request, context)
        async with guard(call):
            answer = inner(call.request, context)
            if handler.response_streaming:
                return await _send(answer, context)
            return await answer if inspect.isawaitable(answer) else answer

    return maker(behaviour, handler.request_deserializer, handler.response_serializer)


async def _send(answers: Any, context: Any) -> None:
    try:
        if inspect.isawaitable(answers):  # it writes to the context by itself
            await answers
            return
        async with aclosing(answers):  # at once, also when a peer has gone amid a message
            async for message in answers:
                await context.write(message)
    except grpc.aio.InternalError as error:  # how a write fails whose peer has gone
        raise asyncio.CancelledError from error
