"""Reads a URL with a size limit and a deadline."""

from __future__ import annotations

import http.client
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_cli.images.archive import CHUNK_BYTES
from fairlead_wire.util.http_client import open_url

STALL_TIMEOUT_SECONDS = 60.0
DOWNLOAD_TIMEOUT_SECONDS = 1800.0


class DownloadFailed(Exception):
    """A URL could not be read completely. The text is the cause."""


def read_url(request: str | urllib.request.Request, max_bytes: int) -> Iterator[tuple[bytes, int]]:
    """Yield each chunk of a URL's content, with the total size that the server announced or 0."""
    with convert_errors(), open_url(request, STALL_TIMEOUT_SECONDS) as reply:
        yield from read_reply(reply, max_bytes)


def read_reply(reply: http.client.HTTPResponse, max_bytes: int) -> Iterator[tuple[bytes, int]]:
    """Yield the chunks of an open response as `read_url` does. Call it within `convert_errors`."""
    deadline = time.monotonic() + DOWNLOAD_TIMEOUT_SECONDS
    received = 0
    total = getattr(reply, "length", None) or 0  # a file URL has no length
    while chunk := reply.read1(CHUNK_BYTES):
        received += len(chunk)
        if max(received, total) > max_bytes:
            raise DownloadFailed(f"the file is larger than {max_bytes} bytes")
        if time.monotonic() > deadline:
            raise DownloadFailed(f"timed out after {DOWNLOAD_TIMEOUT_SECONDS:.0f} s")
        yield chunk, total
    if received < total:
        raise DownloadFailed(f"the connection closed after {received} of {total} bytes")


@contextmanager
def convert_errors(prefix: str = "") -> Iterator[None]:
    """Raise the block's network and HTTP errors as DownloadFailed."""
    try:
        yield
    except urllib.error.HTTPError as error:
        error.close()
        raise DownloadFailed(f"{prefix}{error}") from error
    except (OSError, ValueError, http.client.HTTPException) as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        raise DownloadFailed(f"{prefix}{cause}") from error
