"""The clients of people's programs, plain and for asyncio (docs/python.md)."""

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
    _WAY: type[Way]

    def __init__(
        self, context: str | Path | Context = "", *, timeout: float | None = None, patience: float = PATIENCE_SECONDS
    ) -> None:
        """`context`: a name of `fairlead context ls`, or a context's file; else $FAIRLEAD_CONTEXT or the current one.
        `timeout`: seconds for each call with one answer. `patience`: seconds to wait for a controller that went away.

        Raises Missing or Invalid if there is no such context.
        """
        self._go(Caller(_found(context), patience), timeout)

    def within(self, timeout: float) -> Self:
        """This client, on the same connection, with another timeout."""
        other = copy(self)
        other._go(self._way.caller, timeout)
        return other

    def _go(self, caller: Caller, timeout: float | None) -> None:
        super().__init__(self._WAY(caller, timeout))


class Client(_Client[Blocking]):
    """A controller, for plain code. Threads may share it."""

    _WAY = Blocking

    def __enter__(self) -> Self:
        self._way.one(self._way.caller.open())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the connection, and all streams with it."""
        self._way.one(self._way.caller.close())

    def wait(self, operation: Operation) -> Operation:
        """The operation once it has succeeded. Raises FairleadError if it fails or another takes its place."""
        for answer in self.operations.watch_operation(name=operation.name):
            operation = answer.operation
        return _succeeded(operation)


class AsyncClient(_Client[Awaited]):
    """A controller, for the tasks of one event loop."""

    _WAY = Awaited

    async def __aenter__(self) -> Self:
        await self._way.caller.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the connection, and all streams with it."""
        await self._way.caller.close()

    async def wait(self, operation: Operation) -> Operation:
        """The operation once it has succeeded. Raises FairleadError if it fails or another takes its place."""
        async for answer in self.operations.watch_operation(name=operation.name):
            operation = answer.operation
        return _succeeded(operation)


def _found(context: str | Path | Context) -> Context:
    if isinstance(context, Context):
        return context
    if isinstance(context, Path) or "/" in context or context.endswith(".json"):
        return contexts.load(Path(context).expanduser())
    return contexts.find(context or os.environ.get("FAIRLEAD_CONTEXT", ""))


def _succeeded(operation: Operation) -> Operation:
    if operation.state == OPERATION_STATE_SUPERSEDED:
        raise Refused(
            "A newer change of this cluster took the place of this one.",
            "See whose it is with `fairlead events`.",
            reason="OPERATION_SUPERSEDED",
        )
    if operation.state != OPERATION_STATE_SUCCEEDED:
        said = operation.error or "The change failed."
        raise FairleadError(said, "Correct what it says, and ask for the change again.", reason="OPERATION_FAILED")
    return operation
