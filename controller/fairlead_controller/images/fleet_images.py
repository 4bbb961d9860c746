"""Manages the fleet's images. They are loaded from disk at startup, and only this module changes them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from types import MappingProxyType

import structlog

from fairlead_controller.images.blob_store import RESERVED_BYTES, BlobStore
from fairlead_controller.images.layout import StorageLayout
from fairlead_controller.images.manifests import Manifest, build_fleet_image, compute_digest, parse_manifest
from fairlead_controller.images.tags import TagStore
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_wire.errors import FairleadError, Invalid, Missing, Problem
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.names import ImageName, parse_image_name
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import run_shielded

_log = structlog.get_logger(__name__)

# How long an unreferenced blob is kept. An upload that sent it, or found it present, may still add its manifest.
BLOB_GRACE_SECONDS = 3600.0
GC_INTERVAL_SECONDS = 3600.0


class StoredImages:
    """The fleet's images in a directory, which is created with the first blob. Implements `ports.FleetImages`.

    `now()` returns Unix time. `reserve` is the number of bytes to keep free on the disk.
    """

    def __init__(self, directory: Path, now: Callable[[], float], reserve: int = RESERVED_BYTES) -> None:
        self.directory = directory
        self._now = now
        layout = StorageLayout(directory)
        self._blobs = BlobStore(layout, now, reserve)
        self._tags = TagStore(layout)
        self._registry = ""
        self._allows_anonymous_pulls = False
        self._images: Mapping[str, FleetImage] = MappingProxyType({})
        self._sizes: Mapping[str, int] = MappingProxyType({})
        self._callbacks: list[Callable[[], None]] = []
        self._lock = asyncio.Lock()

    async def open(self) -> None:
        """Delete partial uploads and load the stored images. Raises `FairleadError`."""
        await self._blobs.run_in_thread(self._blobs.clear_incoming)
        self._set_index(await self._blobs.run_in_thread(self._load_images))

    async def close(self) -> None:
        """Wait for pending writes and stop the worker threads."""
        await asyncio.to_thread(self._blobs.close)

    @property
    def registry(self) -> str:
        """The "HOST:PORT" at which nodes reach the fleet's registry, or empty if this controller runs none."""
        return self._registry

    def set_registry_endpoint(self, registry: str) -> None:
        """Set the "HOST:PORT" at which nodes reach the registry. An empty string means that it is not running."""
        if registry != self._registry:
            self._registry = registry
            self._notify_callbacks()

    @property
    def allows_anonymous_pulls(self) -> bool:
        """Whether servers can pull the agent's image before they have a certificate."""
        return self._allows_anonymous_pulls

    def set_anonymous_pulls(self, is_allowed: bool) -> None:
        """Record whether the registry serves clients that have no certificate yet."""
        self._allows_anonymous_pulls = is_allowed

    @property
    def size(self) -> int:
        return sum(self._sizes.values())

    def all(self) -> Mapping[str, FleetImage]:
        return self._images

    def get_platform_images(self, reference: str) -> Mapping[str, FleetImage]:
        image = self._images.get(strip_build_tag(normalize_reference(reference)))
        return {image.platform: image} if image else {}

    def on_change(self, callback: Callable[[], None]) -> None:
        self._callbacks.append(callback)

    def find_missing_blobs(self, digests: Iterable[str]) -> tuple[str, ...]:
        return self._blobs.find_missing(digests)

    async def add_blob(self, digest: str, size: int, data: AsyncIterator[bytes]) -> None:
        await self._blobs.add(digest, size, data)

    async def put(self, reference: str, manifest: bytes) -> FleetImage:
        name, parsed = parse_image_name(reference), parse_manifest(manifest)
        existing = self._images.get(str(name))
        if existing is not None and existing.digest == parsed.digest:
            return existing
        image = build_fleet_image(str(name), parsed, self._now())

        def write_image() -> None:
            self._require_blobs(parsed)
            self._blobs.write(manifest, parsed.digest)
            self._tags.put(name, image)

        await self._apply_change(write_image, lambda: {**self._images, image.reference: image})
        return image

    async def delete(self, reference: str) -> int:
        name = parse_image_name(reference)
        deleted_digests: list[str] = []

        def remove_tag() -> None:
            if (image := self._images.get(str(name))) is None:
                raise Missing(
                    f"Image {name} not found in the fleet's registry.",
                    "Run `fairlead images ls` to list images.",
                    reason=Reason.IMAGE_NOT_FOUND,
                )
            self._tags.remove(name)
            deleted_digests.extend((image.digest, *image.blobs))

        await self._apply_change(
            remove_tag, lambda: {key: stored_image for key, stored_image in self._images.items() if key != str(name)}
        )
        return await self._delete_unused(deleted_digests)

    async def collect_garbage(self) -> int:
        """Delete the blobs that no image or recent upload needs, and return the bytes freed. Raises `FairleadError`."""
        return await self._delete_unused(None)

    async def collect_garbage_forever(self, sleep: Callable[[float], Awaitable[None]] = asyncio.sleep) -> None:
        """Delete unused blobs every hour until canceled. A failure is logged and retried an hour later."""
        while True:
            try:
                if freed := await self.collect_garbage():
                    _log.info("deleted unused image blobs", bytes=freed)
            except FairleadError as error:
                _log.error("cannot delete unused image blobs", error=error.message, next_step=error.next_step)
            await sleep(GC_INTERVAL_SECONDS)

    async def _delete_unused(self, among: Iterable[str] | None) -> int:
        """Delete unused links and blobs, and return the bytes freed. `among` limits the blobs to those digests."""
        before = self._now() - BLOB_GRACE_SECONDS

        def delete_links_and_blobs() -> int:
            self._tags.remove_unused_links(self._images.values())
            return self._blobs.collect_garbage(self._sizes.keys(), before, among)

        async with self._lock:
            return await self._blobs.run_in_thread(delete_links_and_blobs)

    async def _apply_change(self, work: Callable[[], None], get_images: Callable[[], Mapping[str, FleetImage]]) -> None:
        """Change the image files on disk with `work`, then set the in-memory index of images to `get_images()`.

        If `work` raises an exception, the in-memory images are unchanged. Cancellation does not interrupt the change.
        """

        async def update_disk_and_index() -> None:
            async with self._lock:
                await self._blobs.run_in_thread(work)
                self._set_index(await self._blobs.run_in_thread(self._add_blob_sizes, get_images()))
            self._notify_callbacks()

        await run_shielded(update_disk_and_index())

    def _require_blobs(self, manifest: Manifest) -> None:
        """Raise `Missing` if a blob of the manifest is not stored, and `Invalid` if its size differs."""
        absent = self._blobs.find_missing(blob.digest for blob in manifest.blobs)
        if absent:
            raise Missing(
                f"The registry is missing {len(absent)} of the image's {len(manifest.blobs)} blobs (layers and "
                f"config). The first missing blob is {absent[0]}.",
                "Upload the missing blobs, then add the image again.",
            )
        sizes = {blob: self._blobs.get_size(blob.digest) for blob in manifest.blobs}
        problems = [
            Problem("manifest", f"lists {blob.size} bytes for {blob.digest}, but the blob has {size} bytes")
            for blob, size in sizes.items()
            if size != blob.size
        ]
        if problems:
            raise Invalid(
                "The blob sizes in the image manifest do not match the uploaded blobs.",
                "Send the manifest that belongs to these blobs.",
                problems,
            )

    def _load_images(self) -> tuple[Mapping[str, FleetImage], Mapping[str, int]]:
        """Read all complete images and their blob sizes from disk. Incomplete images are logged and skipped."""
        images: dict[str, FleetImage] = {}
        for name, digest, at in self._tags.all():
            try:
                images[str(name)] = self._load_image(name, digest, at)
            except (Missing, Invalid) as error:
                _log.error("skipping an incomplete or corrupted image", image=str(name), error=str(error))
        return self._add_blob_sizes(images)

    def _load_image(self, name: ImageName, digest: str, at: float) -> FleetImage:
        """Read and verify one image, and restore its missing links.

        Corrupt blobs are deleted. Raises `Missing` or `Invalid` if the image is incomplete.
        """
        if self._blobs.get_size(digest) is None:
            raise Missing(f"Image manifest {digest} is missing.", "Push the image again.")
        manifest = self._blobs.read(digest)
        if compute_digest(manifest) != digest:
            self._blobs.discard(digest)
            raise Invalid(f"Image manifest {digest} is corrupted.", "Push the image again.")
        parsed = parse_manifest(manifest)
        for blob in parsed.blobs:
            if self._blobs.get_size(blob.digest) not in (None, blob.size):
                self._blobs.discard(blob.digest)
        self._require_blobs(parsed)
        image = build_fleet_image(str(name), parsed, at)
        self._tags.ensure_links(name, image)
        return image

    def _add_blob_sizes(self, images: Mapping[str, FleetImage]) -> tuple[Mapping[str, FleetImage], Mapping[str, int]]:
        """Return the images together with the sizes of all their blobs, including the manifests."""
        needed = {digest for image in images.values() for digest in (image.digest, *image.blobs)}
        cached_sizes = dict(self._sizes)
        sizes = {digest: cached_sizes.get(digest) or self._blobs.get_size(digest) or 0 for digest in needed}
        return images, sizes

    def _set_index(self, index: tuple[Mapping[str, FleetImage], Mapping[str, int]]) -> None:
        """Replace the in-memory index of the registry's images and their blob sizes."""
        images, sizes = index
        self._images = MappingProxyType(dict(sorted(images.items())))
        self._sizes = MappingProxyType(dict(sizes))

    def _notify_callbacks(self) -> None:
        for callback in self._callbacks:
            callback()
