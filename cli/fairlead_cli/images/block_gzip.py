"""Writes and reads gzip files that allow random access, in the manner of BGZF.

The content is cut into blocks of equal size, and each block is a gzip member. An extra header field has the length
and checksum of the compressed data. Any gzip program reads such a file. Fairlead decompresses only the blocks that
it needs, one at a time, so no file can make it fill the memory or the disk.
"""

from __future__ import annotations

import io
import os
import struct
import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from fairlead_wire.errors import Invalid

BLOCK_BYTES = 1 << 20
MAX_CONTENT_BYTES = 16 << 30
MAX_THREADS = 8
LEVEL = 5
_GZIP_MAGIC = b"\x1f\x8b"
_PREFIX = _GZIP_MAGIC + b"\x08\x04\0\0\0\0\0\xff\x0c\0FL\x08\0"
"""A gzip header without a time or name, up to the eight bytes of the extra field `FL`."""
_HEADER = struct.Struct(f"<{len(_PREFIX)}sII")  # the prefix, and the compressed data's length and CRC-32
_TRAILER = struct.Struct("<II")  # the content's CRC-32 and length


class MalformedGzip(Invalid):
    """A compressed file is damaged, too large, or was written by another program."""

    def __init__(self, message: str) -> None:
        super().__init__(message, "Copy or create the file again.")


@dataclass(frozen=True)
class BlockIndex:
    """The file offset of each block, and the size of the uncompressed content in bytes."""

    offsets: Sequence[int]
    size: int


def compress(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the compressed blocks of some content, using several CPUs."""
    threads = min(os.cpu_count() or 1, MAX_THREADS)
    pending: deque[Future[bytes]] = deque()
    with ThreadPoolExecutor(threads) as pool:
        for block in _split_into_blocks(chunks):
            pending.append(pool.submit(_compress_block, block))
            if len(pending) > 2 * threads:
                yield pending.popleft().result()
        yield from (future.result() for future in pending)


def read_index(path: Path) -> BlockIndex | None:
    """Locate a file's blocks without decompressing them, or return None for an uncompressed file.

    Raises MalformedGzip.
    """
    offsets: list[int] = []
    size = 0
    file_size = path.stat().st_size
    with path.open("rb") as stream:
        start = stream.read(len(_PREFIX))
        if not start.startswith(_GZIP_MAGIC):
            return None
        if not _PREFIX.startswith(start):
            raise MalformedGzip("The file was compressed by another program. Decompress it with `gunzip` first.")
        stream.seek(0)
        while stream.tell() < file_size:
            offsets.append(stream.tell())
            length, _ = _read_header(stream)
            stream.seek(length, os.SEEK_CUR)
            _, block_size = _TRAILER.unpack(_read_exactly(stream, _TRAILER.size))
            follows_short_block = size % BLOCK_BYTES != 0
            if follows_short_block or not 0 < block_size <= BLOCK_BYTES:
                raise _build_block_error(offsets[-1])
            size += block_size
            if size > MAX_CONTENT_BYTES:
                raise MalformedGzip(f"The uncompressed content is larger than {MAX_CONTENT_BYTES >> 30} GiB.")
    return BlockIndex(tuple(offsets), size)


def open_content(path: Path, index: BlockIndex | None) -> IO[bytes]:
    """Open a file's uncompressed content as a seekable stream. Reads can raise MalformedGzip."""
    return io.BufferedReader(_BlockReader(path.open("rb"), index)) if index else path.open("rb")


class _BlockReader(io.RawIOBase):
    """Reads the content of a compressed file, and keeps the last block in memory."""

    def __init__(self, file: IO[bytes], index: BlockIndex) -> None:
        self._file = file
        self._index = index
        self._position = 0
        self._block_number = -1
        self._block = b""

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Move to a position in the content."""
        self._position = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._index.size}[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        """Read at most to the end of the current block."""
        if self._position >= self._index.size:
            return 0
        number, start = divmod(self._position, BLOCK_BYTES)
        if number != self._block_number:
            self._block = _read_block(self._file, self._index.offsets[number])
            self._block_number = number
        data = memoryview(self._block)[start : start + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def close(self) -> None:
        """Close the compressed file."""
        self._file.close()
        super().close()


def _split_into_blocks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= BLOCK_BYTES:
            yield bytes(buffer[:BLOCK_BYTES])
            del buffer[:BLOCK_BYTES]
    if buffer:
        yield bytes(buffer)


def _compress_block(block: bytes) -> bytes:
    data = zlib.compress(block, LEVEL, -zlib.MAX_WBITS)
    return _HEADER.pack(_PREFIX, len(data), zlib.crc32(data)) + data + _TRAILER.pack(zlib.crc32(block), len(block))


def _read_block(stream: IO[bytes], offset: int) -> bytes:
    stream.seek(offset)
    length, checksum = _read_header(stream)
    data = _read_exactly(stream, length)
    decompressor = zlib.decompressobj(-zlib.MAX_WBITS)
    try:
        block = decompressor.decompress(data, BLOCK_BYTES + 1)
    except zlib.error:
        raise _build_block_error(offset) from None
    is_complete = decompressor.eof and not decompressor.unused_data
    matches_trailer = stream.read(_TRAILER.size) == _TRAILER.pack(zlib.crc32(block), len(block))
    if not (is_complete and matches_trailer and zlib.crc32(data) == checksum):
        raise _build_block_error(offset)
    return block


def _read_header(stream: IO[bytes]) -> tuple[int, int]:
    """Return the length and checksum of a block's compressed data."""
    offset = stream.tell()
    prefix, length, checksum = _HEADER.unpack(_read_exactly(stream, _HEADER.size))
    if prefix != _PREFIX or length > 2 * BLOCK_BYTES:
        raise _build_block_error(offset)
    return length, checksum


def _read_exactly(stream: IO[bytes], size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise MalformedGzip("The compressed file is truncated.")
    return data


def _build_block_error(offset: int) -> MalformedGzip:
    return MalformedGzip(f"The compressed block at byte {offset} is corrupted.")
