"""Tells the registry process whether the node in a client certificate is enrolled.

The registry connects once per request, so it has no copy of the nodes that could be outdated. The socket is abstract,
so it leaves no file and works on a full disk. A local process that finds it can only test a node ID.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_wire.images.registry_config import ENROLLED_RESPONSE
from fairlead_wire.util.cancellation import run_shielded

REQUEST_TIMEOUT_SECONDS = 30.0
MAX_REQUEST_BYTES = 256
BACKLOG = 4096
"""A full queue makes the registry refuse a request, and many nodes pull at the same time."""

NodeCheck = Callable[[str], Awaitable[bool]]


@asynccontextmanager
async def serve_node_checks(is_enrolled: NodeCheck) -> AsyncIterator[str]:
    """Respond to the registry for the duration of the block, and yield the socket's address in Go's notation."""
    connections = BackgroundTasks()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.start(_respond(is_enrolled, reader, writer), "check a client of the registry")

    name = f"fairlead-{secrets.token_hex(8)}"
    server = await asyncio.start_unix_server(accept, f"\0{name}", limit=MAX_REQUEST_BYTES, backlog=BACKLOG)
    try:
        yield f"@{name}"
    finally:
        server.close()
        await run_shielded(connections.close())


async def _respond(is_enrolled: NodeCheck, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, ValueError):  # a timeout, or a line that is too long or not text
        async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
            node_id = (await reader.readline()).decode().removesuffix("\n")
            if node_id.isprintable() and await is_enrolled(node_id):
                writer.write(ENROLLED_RESPONSE)
