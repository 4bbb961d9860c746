"""The synchronous and asyncio clients for the Fairlead API."""

from __future__ import annotations

import os
from copy import copy
from pathlib import Path
from typing import Self

from fairlead.api.v1.operations_pb2 import OPERATION_STATE_SUCCEEDED, OPERATION_STATE_SUPERSEDED, Operation
from fairlead.client import contexts
from fairlead.client.caller import Caller
from fairlead.client.connection import PATIENCE_SECONDS
from fairlead.client.contexts import Context
from fairlead.client.methods import Way
from fairlead.client.services import Services
from fairlead.client.ways import Awaited, Blocking
from fairlead_wire.errors import FairleadError, Refused


class _Client(Services[Way]):
    """The base class of `Client` and `AsyncClient`."""

    _WAY: type[Way]

    def __init__(
        self, context: str | Path | Context = "", *, timeout: float | None = None, patience: float = PATIENCE_SECONDS
    ) -> None:
        """Create a client for the controller of a context.

        `context` is a name from `fairlead user context ls`, the path of a context file, or a `Context`. The default is
        $FAIRLEAD_CONTEXT, $FAIRLEAD_CREDENTIAL or else the current context. `timeout` is the deadline in seconds for
        each unary call. `patience` is how many seconds to keep retrying after the controller becomes unreachable.

        Raises `Missing` if the context does not exist, and `Invalid` if it cannot be read.
        """
        self._bind_services(Caller(_resolve_context(context), patience), timeout)

    def within(self, timeout: float) -> Self:
        """Return a client that shares this connection but uses another timeout, in seconds."""
        other = copy(self)
        other._bind_services(self._way.caller, timeout)
        return other

    def _bind_services(self, caller: Caller, timeout: float | None) -> None:
        """Create the service attributes, which send their calls through `caller` with this timeout."""
        super().__init__(self._WAY(caller, timeout))


class Client(_Client[Blocking]):
    """A synchronous client for a Fairlead controller. Threads can share it."""

    _WAY = Blocking

    def __enter__(self) -> Self:
        self._way.one(self._way.caller.open())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection and all its streams."""
        self._way.one(self._way.caller.close())

    def wait(self, operation: Operation) -> Operation:
        """Wait for an operation to succeed and return its final state.

        Raises `FairleadError` if the operation fails or a newer one supersedes it.
        """
        for response in self.operations.watch_operation(name=operation.name):
            operation = response.operation
        return _require_success(operation)


class AsyncClient(_Client[Awaited]):
    """An asyncio client for a Fairlead controller. Tasks of one event loop can share it."""

    _WAY = Awaited

    async def __aenter__(self) -> Self:
        await self._way.caller.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection and all its streams."""
        await self._way.caller.close()

    async def wait(self, operation: Operation) -> Operation:
        """Wait for an operation to succeed and return its final state.

        Raises `FairleadError` if the operation fails or a newer one supersedes it.
        """
        async for response in self.operations.watch_operation(name=operation.name):
            operation = response.operation
        return _require_success(operation)


def _resolve_context(context: str | Path | Context) -> Context:
    """Return the context for a name, a file path or a `Context`."""
    if isinstance(context, Context):
        return context
    if isinstance(context, Path) or context.endswith(".json"):
        return contexts.load(Path(context).expanduser())
    return contexts.find(context or os.environ.get("FAIRLEAD_CONTEXT", ""))


def _require_success(operation: Operation) -> Operation:
    """Return a finished cluster operation, or raise an error if it failed or a newer change superseded it."""
    if operation.state == OPERATION_STATE_SUPERSEDED:
        raise Refused(
            "The operation was superseded by a newer change to the cluster.",
            "Run `fairlead cluster events` to see who applied the newer change.",
            reason="OPERATION_SUPERSEDED",
        )
    if operation.state != OPERATION_STATE_SUCCEEDED:
        message = operation.error or "The operation failed."
        raise FairleadError(message, "Fix the reported problem and send the request again.", reason="OPERATION_FAILED")
    return operation
