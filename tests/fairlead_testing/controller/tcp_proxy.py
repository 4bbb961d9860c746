"""A TCP proxy whose connections a test can cut."""

from __future__ import annotations

import asyncio


class TcpProxy:
    """A TCP proxy that can drop all open connections while it continues to accept new ones."""

    def __init__(self, endpoint: str) -> None:
        self._endpoint = endpoint
        self._writers: set[asyncio.StreamWriter] = set()
        self.connections = 0

    async def open(self) -> str:
        """Start listening and return the proxy's host:port."""
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        return "{}:{}".format(*self._server.sockets[0].getsockname())

    def set_target(self, endpoint: str) -> None:
        """Forward new connections to `endpoint`."""
        self._endpoint = endpoint

    async def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()

    async def partition(self) -> None:
        """Stop forwarding on the open connections, and tell neither end."""
        for writer in self._writers:
            assert isinstance(writer.transport, asyncio.ReadTransport)
            writer.transport.pause_reading()

    async def close(self) -> None:
        self._server.close()
        await self.cut()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        await self.forward(reader, writer)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward a connection to the target until either end closes."""
        host, _, port = self._endpoint.rpartition(":")
        target_reader, target_writer = await asyncio.open_connection(host, int(port))
        ends = {writer, target_writer}
        self._writers |= ends
        try:
            await asyncio.gather(_copy_stream(reader, target_writer), _copy_stream(target_reader, writer))
        except OSError:
            pass  # cut
        finally:
            self._writers -= ends
            for end in ends:
                end.close()


async def _copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65_536):
        writer.write(data)
        await writer.drain()
    writer.close()
