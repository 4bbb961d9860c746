"""Runs a command's asynchronous controller calls from synchronous code, with a deadline on every call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import cached_property
from importlib import import_module
from typing import Any, TypeVar

from fairlead.client.channels import dial
from fairlead.client.connection import CALL_SECONDS as CALL_SECONDS
from fairlead.client.connection import NODE_CALL_SECONDS, Connection
from fairlead.client.connection import PATIENCE_SECONDS as PATIENCE_SECONDS
from fairlead.client.failures import UNKNOWN_THERE as UNKNOWN_THERE
from fairlead.client.failures import NoController as NoController
from fairlead.client.renewal import renewing
from fairlead.client.service_names import SERVICES
from fairlead_cli.connection import request_id
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.render.console import print_err

# Planning a thousand nodes takes a second or two, but a plan also waits for the checks on slow nodes.
PLAN_TIMEOUT_SECONDS = NODE_CALL_SECONDS

T = TypeVar("T")


class Client(Connection):
    """The CLI's connection to the controller of one context.

    Invoke stub methods through `call` and `stream`.
    """

    def __getattr__(self, name: str) -> Any:
        """Create and cache the gRPC stub for a service in `SERVICES`.

        Stubs are imported lazily, so a command imports only those that it uses.
        """
        if name not in SERVICES:
            raise AttributeError(name)
        file, _, service = SERVICES[name].partition("/")
        channel = self.numbered(request_id.get_current())
        stub = getattr(import_module(f"fairlead.api.v1.{file}_pb2_grpc"), f"{service}Stub")(channel)
        setattr(self, name, stub)
        return stub

    @cached_property
    def upload_blob(self) -> Any:
        """The bidirectional RPC that uploads an image blob to the fleet's registry, for use with `Duplex`.

        The controller may reject a blob while it is still being sent.
        """
        from fairlead.api.v1 import images_pb2

        return self.numbered(request_id.get_current()).stream_stream(
            "/fairlead.api.v1.ImageService/UploadBlob",
            request_serializer=images_pb2.UploadBlobRequest.SerializeToString,
            response_deserializer=images_pb2.UploadBlobResponse.FromString,
        )

    @cached_property
    def import_snapshot(self) -> Any:
        """The bidirectional RPC that uploads an etcd snapshot file, for use with `Duplex`.

        The controller may reject a file while it is still being sent.
        """
        from fairlead.api.v1 import snapshots_pb2

        return self.numbered(request_id.get_current()).stream_stream(
            "/fairlead.api.v1.SnapshotService/ImportSnapshot",
            request_serializer=snapshots_pb2.ImportSnapshotRequest.SerializeToString,
            response_deserializer=snapshots_pb2.ImportSnapshotResponse.FromString,
        )


@asynccontextmanager
async def connect(context: Context) -> AsyncIterator[Client]:
    """Open a client for the context's controller.

    Raises Invalid if the context contains invalid PEM data.
    """
    asyncio.get_running_loop().set_exception_handler(_report_loop_error)
    async with Client(context, await dial(context)) as client, renewing(client, request_id.get_current):
        client.on_wait = print_err
        yield client


def _report_loop_error(loop: asyncio.AbstractEventLoop, details: dict[str, Any]) -> None:
    """Log an error of the event loop, unless gRPC has a late result for an earlier loop, which nothing awaits."""
    is_late_result = (
        isinstance(details.get("exception"), RuntimeError) and "PollerCompletionQueue" in details["message"]
    )
    if not is_late_result:
        loop.default_exception_handler(details)


def run_with_client(context_name: str, work: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Run `work` with a client for the named context and return its result.

    An empty name selects the current context.
    """
    context = contexts.find(context_name)
    if not context_name and context.file and (pinned_name := contexts.keep_current()):
        print_err(f"Set the current context to {pinned_name}. Run `fairlead user context use` to switch contexts.")

    async def connect_and_run() -> T:
        async with connect(context) as client:
            return await work(client)

    return asyncio.run(connect_and_run())
