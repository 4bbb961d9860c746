"""Reads the requests that upload image blobs, within their limits."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

from fairlead.api.v1 import images_pb2
from fairlead_wire.errors import Invalid, Unreachable

MAX_CHUNK_BYTES = 256 * 1024
# The limit for one request. A release has about a hundred blobs.
MAX_DIGESTS = 10_000
# A client that is idle for this long has disconnected or hangs, and its upload occupies disk space.
UPLOAD_IDLE_TIMEOUT_SECONDS = 60.0
UPLOAD_ORDER_HINT = "Send the digest and size in the first message, then only data."


def validate_digest_count(digests: Sequence[str]) -> None:
    """Raise `Invalid` if a request has too many digests."""
    if len(digests) > MAX_DIGESTS:
        raise Invalid(f"The request has too many digests ({len(digests)}).", f"Send at most {MAX_DIGESTS} per request.")


async def read_upload(requests: AsyncIterator[images_pb2.UploadBlobRequest]) -> tuple[str, int, AsyncIterator[bytes]]:
    """Return the digest, the size and the data of an upload. Raises `Invalid` or `Unreachable`."""
    messages = aiter(requests)
    first = await _read_upload_message(messages)
    if first is None or first.WhichOneof("part") != "head":
        raise Invalid("The first message of an upload must specify the blob's digest and size.", UPLOAD_ORDER_HINT)
    return first.head.digest, first.head.size_bytes, _read_chunks(messages)


async def _read_chunks(messages: AsyncIterator[images_pb2.UploadBlobRequest]) -> AsyncIterator[bytes]:
    """Yield the data chunks of a blob upload. Raises `Invalid` for a message without data or with too much."""
    while (message := await _read_upload_message(messages)) is not None:
        if message.WhichOneof("part") != "data":
            raise Invalid(
                "The upload has a message with no data. Every message after the first must contain data.",
                UPLOAD_ORDER_HINT,
            )
        if len(message.data) > MAX_CHUNK_BYTES:
            raise Invalid(
                f"The upload chunk is too large ({len(message.data)} bytes).",
                f"Send at most {MAX_CHUNK_BYTES} bytes per message.",
            )
        yield message.data


async def _read_upload_message(
    messages: AsyncIterator[images_pb2.UploadBlobRequest],
) -> images_pb2.UploadBlobRequest | None:
    """Return the next message of an upload, or None at its end. Raises `Unreachable` if the client stays idle."""
    try:
        async with asyncio.timeout(UPLOAD_IDLE_TIMEOUT_SECONDS):
            return await anext(messages, None)
    except TimeoutError:
        raise Unreachable(
            f"The upload timed out: no data received for {UPLOAD_IDLE_TIMEOUT_SECONDS:.0f} s.", "Upload the blob again."
        ) from None
