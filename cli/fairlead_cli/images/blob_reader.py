"""Opens a blob inside an archive as a file of its own."""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from fairlead_cli.images.archive import Blob

BUFFER_BYTES = 1 << 16


class BlobReader(io.RawIOBase):
    """Presents the byte range of a blob as a seekable file."""

    def __init__(self, blob: Blob, stream: IO[bytes]) -> None:
        self._blob = blob
        self._stream = stream
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Move the read position within the blob and return it."""
        base = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._blob.size}[whence]
        self._position = max(0, base + offset)
        return self._position

    def tell(self) -> int:
        return self._position

    def readinto(self, buffer: object) -> int:
        """Read the blob's next bytes into `buffer` and return their number."""
        view = memoryview(buffer)  # type: ignore[arg-type]
        self._stream.seek(self._blob.offset + self._position)
        chunk = self._stream.read(min(len(view), max(0, self._blob.size - self._position)))
        view[: len(chunk)] = chunk
        self._position += len(chunk)
        return len(chunk)


@contextmanager
def open_blob(blob: Blob) -> Iterator[IO[bytes]]:
    """Yield a seekable stream that starts and ends with the blob."""
    with blob.open() as stream:
        yield io.BufferedReader(BlobReader(blob, stream), BUFFER_BYTES)
