"""Compresses and decompresses streams in the gzip format, with bounded memory."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator, Callable

from fairlead_controller.backups.objects.store import CHUNK_BYTES, Chunks
from fairlead_wire.errors import FairleadError

_GZIP_WINDOW_BITS = 16 + zlib.MAX_WBITS


async def compress_chunks(chunks: AsyncIterator[bytes]) -> Chunks:
    """Yield a gzip stream. The fastest level is used, because the controller often shares its CPUs with etcd."""
    compressor = zlib.compressobj(zlib.Z_BEST_SPEED, wbits=_GZIP_WINDOW_BITS)
    async for chunk in chunks:
        if compressed := await asyncio.to_thread(compressor.compress, chunk):
            yield compressed
    yield compressor.flush()


async def decompress_chunks(chunks: AsyncIterator[bytes], build_error: Callable[[str], FairleadError]) -> Chunks:
    """Yield the content of a gzip stream in chunks of limited size. The caller must limit the total size.

    Raises `build_error(cause)` unless the input is exactly one gzip member.
    """
    decompressor = zlib.decompressobj(_GZIP_WINDOW_BITS)
    try:
        async for chunk in chunks:
            pending = chunk
            while content := await asyncio.to_thread(decompressor.decompress, pending, CHUNK_BYTES):
                yield content
                pending = decompressor.unconsumed_tail
            if decompressor.unused_data:
                raise build_error("it has data after its compressed content")
    except zlib.error:
        raise build_error("its compressed content is invalid") from None
    if not decompressor.eof:
        raise build_error("its compressed content is truncated")
