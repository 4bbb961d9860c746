"""Converts handler exceptions to gRPC statuses that include a next step. Callers never receive a traceback."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NoReturn

import grpc
import structlog

from fairlead_controller.grpc_server.handlers import GuardedCall, wrap_with_guard
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.grpc_status import is_fairlead_client, to_status

_log = structlog.get_logger(__name__)


class Internal(FairleadError):
    """An unexpected error in the controller. The caller receives only a reference to the details in the log."""

    code = "INTERNAL"


class ErrorInterceptor(grpc.aio.ServerInterceptor):
    """Converts handler exceptions to gRPC statuses. It is the outermost interceptor of both listeners."""

    async def intercept_service(self, continuation: Callable[[Any], Awaitable[Any]], details: Any) -> Any:
        """Wrap the method's handler so that its exceptions abort the call with a status."""
        handler = await continuation(details)
        if handler is None:  # an unknown method
            return None
        return wrap_with_guard(handler, partial(_abort_on_error, details.method))


@asynccontextmanager
async def _abort_on_error(method: str, call: GuardedCall) -> AsyncIterator[None]:
    """Abort the call with a gRPC status if the block raises an exception."""
    try:
        yield
    except grpc.aio.AbortError:
        raise
    except Exception as error:
        await _abort_call(call.context, error, method)


async def _abort_call(context: Any, error: Exception, method: str) -> NoReturn:
    """Abort the call with the status for `error`, unless the call has already ended."""
    if context.cancelled() or context.done():
        raise asyncio.CancelledError from error  # the caller has disconnected
    await context.abort_with_status(
        to_status(_translate_error(error, method), is_fairlead_client(context.invocation_metadata()))
    )
    raise AssertionError("abort_with_status always raises")


def _translate_error(error: Exception, method: str) -> FairleadError:
    """Convert a gRPC handler's exception to the error that the caller receives. Return a `FairleadError` unchanged.

    Log any other error and return an `Internal` error that refers to the log.
    """
    if isinstance(error, FairleadError):
        return error
    reference = secrets.token_hex(4)
    _log.error("unexpected error in API call", method=method, reference=reference, exc_info=error)
    return Internal(
        f"Internal error in the controller (reference {reference}).",
        "Search the controller's log for the reference, and report the error as a bug.",
    )
