"""A network link to an HTTP server that is slow, or loses responses."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf

from fairlead_testing.controller.tcp_proxy import TcpProxy


class FaultyLink(TcpProxy):
    """Closes a connection instead of forwarding a part of a response for which `should_drop` returns True."""

    def __init__(self, url: str) -> None:
        super().__init__(url.removeprefix("http://"))
        self.should_drop: Callable[[bytes], bool] = lambda _: False
        self.bytes_per_second = inf
        self.downloaded_bytes = 0
        self._wire = asyncio.Lock()

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, _, port = self._endpoint.rpartition(":")
        target_reader, target_writer = await asyncio.open_connection(host, int(port))
        self._writers |= {writer, target_writer}
        await asyncio.gather(self._copy(reader, target_writer, False), self._copy(target_reader, writer, True))
        self._writers -= {writer, target_writer}

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_response: bool) -> None:
        with suppress(OSError):
            while (chunk := await reader.read(65_536)) and self._admit_chunk(chunk, is_response):
                async with self._wire:
                    await asyncio.sleep(len(chunk) / self.bytes_per_second)
                writer.write(chunk)
                await writer.drain()
        writer.close()

    def _admit_chunk(self, chunk: bytes, is_response: bool) -> bool:
        """Count a chunk, and return whether it is forwarded."""
        if is_response:
            if self.should_drop(chunk):
                return False
            self.downloaded_bytes += len(chunk)
        return True
