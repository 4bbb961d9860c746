"""A loopback address that stands in for one controller or a load balancer, and that can fail in several ways."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack, suppress
from typing import Self

from fairlead_wire.util.hosts import join_address


class Gateway:
    """Forwards each port of `host` in `routes` to a port of 127.0.0.1. It starts closed, like a standby."""

    def __init__(self, host: str, routes: dict[int, int]) -> None:
        self.host, self.routes = host, routes
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()
        self._sockets, self._is_running = ExitStack(), asyncio.Event()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def format_address(self, port: int) -> str:
        return join_address(self.host, port)

    async def serve(self) -> None:
        """Forward connections."""
        await self.close()
        self._is_running.set()
        self._servers = [await asyncio.start_server(self._accept, self.host, port) for port in self.routes]

    async def freeze(self) -> None:
        """Keep and accept connections, but forward nothing, like a process after SIGSTOP."""
        if not self._servers:
            await self.serve()
        self._is_running.clear()

    async def drop_packets(self) -> None:
        """Ignore connection attempts, like a black hole. Linux drops them while a listener's queue is full."""
        await self.close()
        for port in self.routes:
            self._sockets.enter_context(socket.create_server((self.host, port), backlog=0))
            self._sockets.enter_context(socket.create_connection((self.host, port)))

    async def close(self) -> None:
        """Refuse connections and break the open ones, like a killed process."""
        self._sockets.close()
        for server in self._servers:
            server.close()
        self._servers = []
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._forward(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            port = self.routes[writer.get_extra_info("sockname")[1]]
            upstream_reader, upstream = await asyncio.open_connection("127.0.0.1", port)
            try:
                await asyncio.gather(self._copy(reader, upstream), self._copy(upstream_reader, writer))
            finally:
                upstream.transport.abort()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(65_536):
                await self._is_running.wait()
                writer.write(data)
        await self._is_running.wait()
        writer.close()
