"""Reads images from a node through a relay. The node is not trusted: only blobs with a requested digest are stored."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

from google.protobuf.message import DecodeError

from fairlead.agent.v1 import images_pb2
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.wiring.ports import RelayPipe, Relays
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.images.exports import IMAGES_RELAY_TARGET

QUERY_TIMEOUT_SECONDS = 30.0
WRITE_BYTES = 4 << 20
"""Each write waits for a thread, which is slow on a busy server."""
MIN_BYTES_PER_SECOND = 250_000
IDLE_TIMEOUT_SECONDS = 300.0
"""Docker can prepare a whole export before it sends the first byte."""


async def find_node_images(relays: Relays, node_id: str, images: Sequence[FleetImage]) -> set[str]:
    """Return the manifest digests of those images that a node has. Raises `FairleadError`."""
    requested = {image.digest for image in images}
    present: set[str] = set()
    async with _request_export(relays, node_id, images, {}, QUERY_TIMEOUT_SECONDS) as pipe:
        while not (frame := await _read_frame(pipe)).done:
            present |= requested & {frame.found}
    return present


async def copy_missing_blobs(relays: Relays, node_id: str, images: Sequence[FleetImage], target: StoredImages) -> None:
    """Store the missing blobs of these images, as far as the node has them. Raises `FairleadError`."""
    sizes = {digest: size for image in images for digest, size in image.blobs.items()}
    missing = {digest: sizes[digest] for digest in await asyncio.to_thread(target.find_missing_blobs, sizes)}
    if not missing:
        return
    timeout = IDLE_TIMEOUT_SECONDS + sum(missing.values()) / MIN_BYTES_PER_SECOND
    async with _request_export(relays, node_id, images, missing, timeout) as pipe:
        while not (frame := await _read_frame(pipe)).done:
            candidates = {digest for digest, size in missing.items() if size == frame.file_size}
            if candidates and frame.HasField("file_size"):
                # Before Docker 25, an export does not name layers by digest. Another file can have the same size.
                with suppress(Invalid):
                    await target.add_lost_blob(candidates, frame.file_size, _read_file(pipe, frame.file_size))


@asynccontextmanager
async def _request_export(
    relays: Relays, node_id: str, images: Sequence[FleetImage], blobs: Mapping[str, int], timeout: float
) -> AsyncIterator[RelayPipe]:
    requested = [images_pb2.RequestedBlob(digest=digest, size=size) for digest, size in blobs.items()]
    request = images_pb2.ImageExportRequest(blobs=requested)
    for image in images:
        request.images.add(reference=image.reference, digest=image.digest, image_id=image.image_id)
    pipe = await relays.open(node_id, IMAGES_RELAY_TARGET, QUERY_TIMEOUT_SECONDS)
    try:
        async with asyncio.timeout(timeout):
            await pipe.write(request.SerializeToString())
            await pipe.write_eof()
            yield pipe
    except TimeoutError:
        raise _build_failure("the transfer timed out") from None
    finally:
        await pipe.close()


async def _read_file(pipe: RelayPipe, size: int) -> AsyncIterator[bytes]:
    remaining = size
    buffer = bytearray()
    while remaining > 0:
        data = (await _read_frame(pipe)).data
        remaining -= len(data)
        buffer += data
        if len(buffer) >= WRITE_BYTES or remaining <= 0:
            yield bytes(buffer)
            buffer.clear()


async def _read_frame(pipe: RelayPipe) -> images_pb2.ImageExportFrame:
    async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
        content = await pipe.read()
    try:
        frame = images_pb2.ImageExportFrame.FromString(content)
    except DecodeError:
        raise _build_failure("the agent sent invalid data") from None
    if frame.error or not content:
        raise _build_failure(frame.error[:500] or "the transfer was interrupted")
    return frame


def _build_failure(cause: str) -> Unreachable:
    return Unreachable(f"Cannot read the node's images: {cause}.", "Run `docker logs fairlead-agent` on the node.")
