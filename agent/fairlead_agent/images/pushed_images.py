"""Stores the pushed images in the node's seed, which serves them while the controller is down.

The seed is a pull-through cache, so the agent requests each missing blob from it and discards the response. An image
counts as stored only if its files are on disk.

Requests can overlap, so each manifest and each blob has a lock. Without the locks, two requests would free space for
the same image, and the seed would not save a blob that it is already downloading for another repository.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from weakref import WeakValueDictionary

import urllib3

from fairlead.agent.v1 import images_pb2
from fairlead_agent.components.http_pools import Endpoint, HttpPools, MissingFile, describe_connection_error
from fairlead_agent.effects import HostFailure
from fairlead_agent.images.seed_container import NAME
from fairlead_agent.images.seed_storage import SeedStorage
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.timeouts import scale_timeout, timeout_unless_overloaded
from fairlead_wire.errors import Invalid
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.protocol.usage import SPARE_IMAGE_RESERVE

UNUSED_RETENTION_SECONDS = 3600.0
"""A download for an image that was just pushed can precede the list that names the image."""
IDLE_TIMEOUT_SECONDS = 60.0
POLL_INTERVAL_SECONDS = 0.05
CHUNK_BYTES = 1 << 20
_MANIFEST_TYPES = "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
_LOG_HINT = f"run `docker logs {NAME}` on the node for details"


@dataclass(frozen=True)
class PushedImageKeeper:
    """Executes `KeepImages`. `wait_for_seed` returns the running seed's endpoint, and `clock` the Unix time."""

    sources: ImageSourcesCache
    wait_for_seed: Callable[[], Awaitable[Endpoint]]
    find_storage: Callable[[], Awaitable[SeedStorage | None]]
    clock: Callable[[], float]
    _locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary, init=False)

    async def keep(self, request: images_pb2.KeepImages) -> images_pb2.KeptImages:
        """Store as many of the images as possible. Raises HostFailure or RuntimeFailure if the seed is not usable."""
        endpoint = await self.wait_for_seed()
        storage = await self.find_storage()
        if storage is None:
            raise HostFailure(f"the Docker volume {NAME} does not exist")
        result = images_pb2.KeptImages()
        listed = {*request.eviction_order, *request.lost_digests, *(image.digest for image in request.images)}
        listings = storage.get_listings(request.lineage, self.clock())
        await asyncio.to_thread(listings.record, listed)
        order = list(request.eviction_order)

        def list_replaceable(digest: str) -> list[str]:
            # The listings are read late, because an overlapping request can list a removed image again.
            removed = [other for other in listings.list_earlier() if other not in listed]
            return removed + (order[: order.index(digest)] if digest in order else [])

        with closing(HttpPools()) as pools:
            download = partial(_download, pools, endpoint)
            for image in request.images:
                try:
                    async with self._get_lock(image.digest):
                        await self._store_image(image, list_replaceable, storage, download)
                    result.digests.append(image.digest)
                except (HostFailure, Invalid, OSError) as failure:
                    result.failure = result.failure or f"Cannot store {image.reference}: {str(failure).rstrip('.')}."
        if request.is_complete:
            cached = (image.digest for image in self.sources.current.images.values())
            unknown = await asyncio.to_thread(storage.get_listings(request.lineage, self.clock()).list_unknown)
            needed = {*cached, *listed, *unknown}
            await asyncio.to_thread(storage.delete_unused, needed, self.clock() - UNUSED_RETENTION_SECONDS)
        return result

    async def has_unknown_copies(self, lineage: str) -> bool:
        """Return whether the seed has images that a restored database does not know.

        Raises HostFailure or RuntimeFailure.
        """
        storage = await self.find_storage()
        if storage is None:
            return False
        unknown = await asyncio.to_thread(storage.get_listings(lineage, self.clock()).list_unknown)
        unknown -= {image.digest for image in self.sources.current.images.values()}
        return await asyncio.to_thread(any, map(storage.read_blob_sizes, unknown))

    def _get_lock(self, digest: str) -> asyncio.Lock:
        return self._locks.setdefault(digest, asyncio.Lock())

    async def _store_image(
        self,
        image: images_pb2.FleetImage,
        list_replaceable: Callable[[str], Sequence[str]],
        storage: SeedStorage,
        download: Callable[[str], Awaitable[None]],
    ) -> None:
        """Make the seed download the missing parts of an image. Raises HostFailure, Invalid or OSError."""
        repository = parse_image_name(image.reference).repository
        if not await asyncio.to_thread(storage.has_manifest, repository, image.digest):
            await download(f"/v2/{repository}/manifests/{image.digest}")
            await _wait_for_file(partial(storage.has_manifest, repository, image.digest))

        def list_missing_blobs() -> dict[str, int]:
            sizes = storage.read_blob_sizes(image.digest)
            return {digest: size for digest, size in sizes.items() if not storage.has_blob(repository, digest, size)}

        missing = await asyncio.to_thread(list_missing_blobs)
        size = sum(missing.values())
        if missing and not await asyncio.to_thread(lambda: storage.make_room(size, list_replaceable(image.digest))):
            raise HostFailure(
                f"Docker's disk would not keep {SPARE_IMAGE_RESERVE} free (see `docker system df` on the node)"
            )
        for digest, blob_size in missing.items():
            async with self._get_lock(digest):
                await download(f"/v2/{repository}/blobs/{digest}")
                await _wait_for_file(partial(storage.has_blob, repository, digest, blob_size))


async def _wait_for_file(is_stored: Callable[[], bool]) -> None:
    """Wait for the registry, which verifies and commits a blob only after it has sent the last byte."""
    try:
        async with timeout_unless_overloaded(IDLE_TIMEOUT_SECONDS):
            while not await asyncio.to_thread(is_stored):  # noqa: ASYNC110
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
    except TimeoutError:
        raise HostFailure(f"the seed did not save its download ({_LOG_HINT})") from None


async def _download(pools: HttpPools, endpoint: Endpoint, path: str) -> None:
    """Read a response of the seed to its end. Raises HostFailure."""
    timeout = scale_timeout(IDLE_TIMEOUT_SECONDS)

    def send_request() -> urllib3.BaseHTTPResponse:
        headers = {"Accept": _MANIFEST_TYPES}
        return pools.get_pool(endpoint).request("GET", path, headers=headers, timeout=timeout, preload_content=False)

    try:
        with closing(await asyncio.to_thread(send_request)) as response:
            if response.status != 200:
                raise HostFailure(f"the seed responded with status {response.status} ({_LOG_HINT})")
            while await asyncio.to_thread(response.read, CHUNK_BYTES):
                pass
    except (urllib3.exceptions.HTTPError, ssl.SSLError, MissingFile) as error:
        raise HostFailure(f"{describe_connection_error(error)} ({_LOG_HINT})") from None
