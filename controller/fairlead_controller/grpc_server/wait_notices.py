"""Reports to the caller of a unary method why its call takes long.

The notice is the call's initial metadata, so each call has at most one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any

import grpc

from fairlead_controller.grpc_server.handlers import GuardedCall, wrap_with_guard
from fairlead_wire.security.channels import WAIT_METADATA


class _Notice:
    """The notice of one call. Background tasks that the call has started can still use it afterward."""

    def __init__(self, context: Any) -> None:
        self._context = context
        self._sending: asyncio.Future[None] | None = None

    def send(self, message: str) -> None:
        if self._context is not None and self._sending is None:
            metadata = ((WAIT_METADATA, message.encode()),)
            self._sending = asyncio.ensure_future(self._context.send_initial_metadata(metadata))

    async def close(self) -> None:
        """Wait until the notice is sent, because gRPC would send the metadata again with the response."""
        self._context = None
        if self._sending is not None:
            await asyncio.gather(self._sending, return_exceptions=True)


_NOTICE: ContextVar[_Notice | None] = ContextVar("wait_notice", default=None)


def announce_wait(message: str) -> None:
    """Send a notice to the caller of the current unary method, if there is one and it has none yet."""
    if (notice := _NOTICE.get()) is not None:
        notice.send(message)


class WaitNoticeInterceptor(grpc.aio.ServerInterceptor):
    """Lets unary methods use `announce_wait`."""

    async def intercept_service(self, continuation: Callable[[Any], Awaitable[Any]], details: Any) -> Any:
        """Wrap the handler of a unary method."""
        handler = await continuation(details)
        if handler is None or handler.request_streaming or handler.response_streaming:
            return handler
        return wrap_with_guard(handler, _allow_notice)


@asynccontextmanager
async def _allow_notice(call: GuardedCall) -> AsyncIterator[None]:
    notice = _Notice(call.context)
    _NOTICE.set(notice)
    try:
        yield
    finally:
        await notice.close()
