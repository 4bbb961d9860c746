"""Reads the files of a tar archive from Docker as they arrive, without storing the archive."""

from __future__ import annotations

import asyncio
import re
import tarfile
from collections.abc import AsyncIterator

from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_port import EngineStream

CHUNK_BYTES = 255 * 1024
"""A chunk and its framing fit in one relay frame."""
IDLE_TIMEOUT_SECONDS = 300.0
_EXTENDED_SIZE = re.compile(rb"^\d+ size=(\d+)$", re.MULTILINE)


class TarStream:
    """A sequential reader of a tar archive. Every method raises RuntimeFailure or TimeoutError."""

    def __init__(self, stream: EngineStream) -> None:
        self._stream = stream
        self._unread_bytes = 0
        self._padding_bytes = 0

    async def find_next_file(self) -> tarfile.TarInfo | None:
        """Skip to the next regular file and return its header, or None at the end."""
        extended_size = 0
        while member := await self._read_header():
            member.size = extended_size or member.size
            extended_size = 0
            self._unread_bytes = member.size
            self._padding_bytes = -member.size % tarfile.BLOCKSIZE
            if member.isreg():
                return member
            if member.type == tarfile.XHDTYPE:  # the size of a layer of 8 GiB does not fit in its own header
                match = _EXTENDED_SIZE.search(b"".join([chunk async for chunk in self.read_content()]))
                extended_size = int(match[1]) if match else 0
        return None

    async def read_content(self) -> AsyncIterator[bytes]:
        """Yield the unread content of the current file."""
        while self._unread_bytes:
            chunk = await self._read_exactly(min(self._unread_bytes, CHUNK_BYTES))
            self._unread_bytes -= len(chunk)
            yield chunk

    async def _read_header(self) -> tarfile.TarInfo | None:
        async for _ in self.read_content():
            pass
        await self._read_exactly(self._padding_bytes)
        block = await self._read_exactly(tarfile.BLOCKSIZE)
        try:
            return tarfile.TarInfo.frombuf(block, "utf-8", "replace") if any(block) else None
        except tarfile.HeaderError:
            raise RuntimeFailure("Docker sent an invalid image archive") from None

    async def _read_exactly(self, size: int) -> bytes:
        parts = []
        remaining = size
        async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
            while remaining:
                if not (part := await self._stream.read(remaining)):
                    raise RuntimeFailure("Docker sent a truncated image archive")
                parts.append(part)
                remaining -= len(part)
        return b"".join(parts)
