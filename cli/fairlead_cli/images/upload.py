"""Uploads images to the fleet's registry: first the missing blobs, then the manifests. A repeated upload resumes."""

from __future__ import annotations

import asyncio
import hashlib
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import grpc

from fairlead.api.v1 import images_pb2
from fairlead.client.duplex import Duplex
from fairlead_cli.connection.client import PATIENCE_SECONDS, Client
from fairlead_cli.images.archive import Blob
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.reasons import Reason
from fairlead_wire.util.backoff import generate_delays

T = TypeVar("T")

# The most data that the controller accepts in one message (see images.proto).
CHUNK_BYTES = 256 * 1024
# A slow disk can delay a chunk for long. Keepalive pings detect a lost or frozen controller sooner.
SEND_TIMEOUT_SECONDS = 600.0
# The controller flushes the whole blob to disk before it responds.
FLUSH_TIMEOUT_SECONDS = 1800.0
MEGABYTE = 1_000_000
# gRPC compresses on one CPU, which is slower than a local network.
SLOW_BYTES_PER_SECOND = 10 * MEGABYTE
# The upload time of a smaller blob is mostly latency.
MIN_SAMPLE_BYTES = 4 * MEGABYTE


class ImageTooLarge(Refused):
    """One image exceeds a tenant's whole quota, so deleting others does not help."""


@dataclass(frozen=True)
class ImageUpload:
    """An image to upload: its reference in the registry, its manifest, and all blobs that the manifest refers to."""

    reference: str
    manifest: bytes
    blobs: tuple[Blob, ...]

    @property
    def digest(self) -> str:
        """The digest of the manifest."""
        return f"sha256:{hashlib.sha256(self.manifest).hexdigest()}"


@dataclass(frozen=True)
class UploadResult:
    """The result of uploading images to the fleet's registry.

    `images` are the images as the registry now stores them, one for each reference and platform. `changed` has the
    reference and digest of each new or changed image. `blobs` and `size` count the blobs and bytes that were sent.
    `registry` is the address that nodes pull from, or empty if the controller runs no registry. `deleted` has the
    tags that were deleted to stay within a tenant's quota.
    """

    images: tuple[images_pb2.FleetImage, ...]
    changed: frozenset[tuple[str, str]]
    blobs: int
    size: int
    registry: str
    deleted: tuple[str, ...] = ()


async def upload_images(client: Client, images: Sequence[ImageUpload], step: StepReporter) -> UploadResult:
    """Upload the images that the fleet's registry does not have yet. A reference can have one image per platform.

    Raises FairleadError. Blobs that were sent before the error stay in the registry and are not sent again.
    """
    listing = await list_fleet_images(client)
    stored = {(image.reference, image.digest): image for image in listing.images}
    pending = [image for image in images if _get_key(image) not in stored]
    _check_quota(pending, listing.quota_bytes)
    missing = await _find_missing_blobs(client, pending)
    await _BlobUploader(client, step, missing).upload_all()
    deleted: list[str] = []
    for image in pending:
        response = await _retry_while_unreachable(partial(_put_manifest, client, image))
        stored[_get_key(image)] = response.image
        deleted += response.deleted_references
    results = tuple(stored[_get_key(image)] for image in images)
    size = sum(blob.size for blob in missing)
    return UploadResult(
        results, frozenset(map(_get_key, pending)), len(missing), size, listing.registry, tuple(deleted)
    )


async def list_fleet_images(client: Client, show_builds: bool = False) -> images_pb2.ListFleetImagesResponse:
    """List the images in the fleet's registry, optionally with their build tags."""
    response: images_pb2.ListFleetImagesResponse = await client.call(
        client.images.ListFleetImages, images_pb2.ListFleetImagesRequest(show_builds=show_builds)
    )
    return response


def _check_quota(images: Sequence[ImageUpload], quota_bytes: int) -> None:
    """Raise `Refused` before the upload if an image cannot fit a tenant's quota. Other users have no quota."""
    for image in images:
        size = sum({blob.digest: blob.size for blob in image.blobs}.values())
        if 0 < quota_bytes < size:
            raise ImageTooLarge(
                f"The image ({format_size(size)}) exceeds your tenant's image quota ({format_size(quota_bytes)}).",
                "Build a smaller image, or ask a fleet admin to raise the tenant's `images` in the cluster spec.",
                reason=Reason.IMAGE_QUOTA_EXCEEDED,
            )


def _get_key(image: ImageUpload) -> tuple[str, str]:
    """Return the full reference and the digest of an image. The images of all platforms share the reference."""
    return str(parse_image_name(image.reference)), image.digest


async def _find_missing_blobs(client: Client, images: Sequence[ImageUpload]) -> list[Blob]:
    """Return the distinct blobs that the registry is missing, smallest first so that errors show up early."""
    blobs = {f"sha256:{blob.digest}": blob for image in images for blob in image.blobs}
    if not blobs:
        return []
    request = images_pb2.FindMissingBlobsRequest(digests=blobs)
    response: Any = await client.call(client.images.FindMissingBlobs, request, FLUSH_TIMEOUT_SECONDS)
    return sorted((blobs[digest] for digest in response.digests), key=lambda blob: blob.size)


async def _put_manifest(client: Client, image: ImageUpload) -> images_pb2.PutFleetImageResponse:
    """Store an image's manifest in the registry under its reference."""
    request = images_pb2.PutFleetImageRequest(reference=image.reference, manifest=image.manifest)
    response: images_pb2.PutFleetImageResponse = await client.call(
        client.images.PutFleetImage, request, FLUSH_TIMEOUT_SECONDS
    )
    return response


class _BlobUploader:
    """Uploads blobs one at a time, because parallel uploads are no faster on one connection.

    Blobs are compressed after two uploads in a row have shown that the connection is slow.
    """

    def __init__(self, client: Client, step: StepReporter, blobs: Sequence[Blob]) -> None:
        self._client = client
        self._step = step
        self._blobs = blobs
        self._total_bytes = sum(blob.size for blob in blobs)
        self._sent_bytes = 0
        self._slow_uploads = 0

    async def upload_all(self) -> None:
        """Upload every blob, retrying while the controller is unreachable."""
        for number, blob in enumerate(self._blobs, 1):
            before = self._sent_bytes

            async def upload_one(blob: Blob = blob, number: int = number, before: int = before) -> None:
                self._sent_bytes = before
                await self._upload_blob(blob, f"blob {number} of {len(self._blobs)}")

            await _retry_while_unreachable(upload_one)

    async def _upload_blob(self, blob: Blob, label: str) -> None:
        """Stream one image blob to the fleet's registry and wait until the controller ends the call."""
        start_seconds = self._step.seconds
        compression = grpc.Compression.Gzip if self._slow_uploads >= 2 else None
        stream = Duplex(self._client, self._client.upload_blob(compression=compression))
        try:
            await self._write_chunks(stream, blob, label)
            async with asyncio.timeout(FLUSH_TIMEOUT_SECONDS):
                async for _ in stream.answers():
                    pass
        except TimeoutError:
            raise Unreachable(
                "The image upload timed out: the controller stopped responding.",
                "Try again. Layers that were already uploaded are skipped.",
            ) from None
        finally:
            stream.cancel()
        if compression is None and blob.size >= MIN_SAMPLE_BYTES:
            is_slow = self._step.seconds - start_seconds > blob.size / SLOW_BYTES_PER_SECOND
            self._slow_uploads = self._slow_uploads + 1 if is_slow else 0

    async def _write_chunks(self, stream: Duplex, blob: Blob, label: str) -> None:
        """Write a blob to the upload stream, stopping early if the controller ends the call."""
        head = images_pb2.BlobHead(digest=f"sha256:{blob.digest}", size_bytes=blob.size)
        is_open = await _send_with_timeout(stream, images_pb2.UploadBlobRequest(head=head))
        for chunk in blob.read_chunks(CHUNK_BYTES):
            if not is_open:
                return
            is_open = await _send_with_timeout(stream, images_pb2.UploadBlobRequest(data=chunk))
            self._sent_bytes += len(chunk)
            self._step.update(f"uploading {label}", self._sent_bytes // MEGABYTE, self._total_bytes // MEGABYTE)
        await stream.end()


async def _send_with_timeout(stream: Duplex, message: images_pb2.UploadBlobRequest) -> bool:
    """Send one message of a blob upload within the timeout, and return whether the stream is still open."""
    async with asyncio.timeout(SEND_TIMEOUT_SECONDS):
        return await stream.send(message)


async def _retry_while_unreachable(work: Callable[[], Awaitable[T]]) -> T:
    """Await `work`, and retry it for a limited time while the controller, which responded earlier, is unreachable."""
    waits = generate_delays(random.random)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return await work()
        except Unreachable:
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(next(waits))
