"""Refills the fleet's registry with the lost images that nodes still have.

One task queries each node once after it connects, and again with backoff if that fails. The task changes nothing on a
node, so it also runs before a restore is confirmed. Exports run one at a time, so a shared layer is sent once.
They are ordered by urgency, and a node that connects is queried before the next export, because it may have restic.

Plans and pulls count on the images that are *recovering*. At startup, these are all lost images. Once agents have
stopped connecting, they are only the images that a node is sending. `status` names the others.

A push or a deletion can change an image while it is being recovered. Each batch therefore includes only the images that
are still lost. Nodes are not trusted: a blob is stored only if it has an expected digest. The progress is in memory,
and a restarted controller continues with the blobs that are already on disk.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from typing import Any

import structlog

from fairlead_controller.image_recovery.batches import choose_batch, list_awaited_names
from fairlead_controller.image_recovery.node_exports import copy_missing_blobs, find_node_images
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.wiring.ports import Relays
from fairlead_wire.errors import FairleadError

POLL_SECONDS = 0.5
FIRST_NODE_SECONDS = 60.0
"""How long the first agent may take to connect. Agents wait up to 30 seconds between attempts."""
NEXT_NODE_SECONDS = 5.0
FIRST_RETRY_SECONDS = 2.0
RETRY_FACTOR = 4
MAX_RETRY_SECONDS = 600.0
MAX_CONCURRENT_QUERIES = 32
_log = structlog.get_logger(__name__)


class RegistryRefill:
    """Copies lost images from nodes.

    `get_connected()` returns node IDs, `read_names()` the fleet's node names by ID, and `now()` a monotonic time.
    `list_pods()` returns the unfinished pods of the clusters that respond.
    """

    def __init__(
        self,
        images: StoredImages,
        relays: Relays,
        get_connected: Callable[[], Set[str]],
        read_names: Callable[[], Awaitable[Mapping[str, str]]],
        now: Callable[[], float],
        list_pods: Callable[[], Awaitable[Sequence[Any]]],
    ) -> None:
        self._images = images
        self._relays = relays
        self._get_connected = get_connected
        self._read_names = read_names
        self._now = now
        self._list_pods = list_pods
        self._started_at = now()
        self._due_times: dict[str, float] = {}
        self._retry_delays: dict[str, float] = {}
        self._errors: dict[str, str] = {}
        self._offered_digests: dict[str, Set[str]] = {}
        self._wait_until = now() + FIRST_NODE_SECONDS

    async def run(self) -> None:
        """Refill the registry, and return once no image is lost."""
        while self._images.lost:
            await self.advance()
            await asyncio.sleep(POLL_SECONDS)

    async def advance(self) -> None:
        """Copy images from the next nodes that are due. A failure is logged."""
        now = self._now()
        due = sorted(node_id for node_id in self._get_connected() if self._due_times.get(node_id, now) <= now)
        if due:
            await self._copy_from(due[:MAX_CONCURRENT_QUERIES])
            self._wait_until = self._now() + NEXT_NODE_SECONDS
        elif now >= self._wait_until:
            self._images.set_recovering(frozenset())
        self._images.refill_error = await self._describe_failure()

    async def _describe_failure(self) -> str:
        """Return the error of a node that awaits a retry, or "".

        A disconnected node counts until it leaves the fleet, if it has reported an image that is still lost.
        """
        failed_ids = [node_id for node_id in sorted(self._errors) if self._due_times[node_id] != math.inf]
        names = await self._read_names() if failed_ids else {}
        for node_id in filter(names.__contains__, failed_ids):
            name = names[node_id]
            if node_id in self._get_connected():
                return f"Node {name}: {self._errors[node_id]} The controller tries again within 10 minutes."
            digests = self._offered_digests[node_id]
            if any(image.digest in digests for image in self._list_lost()):
                return (
                    f"Node {name} disconnected before its images were copied. Start the node again. If it is lost, "
                    f"run `fairlead node forget {name}`, and push the images again."
                )
        return ""

    async def _copy_from(self, node_ids: Sequence[str]) -> None:
        """Try each lost image once from each of these nodes, and from the nodes that connect during the exports."""
        offers = await self._collect_offers(node_ids)
        awaited_names = list_awaited_names(await self._list_pods()) if any(offers.values()) else set()
        while choice := choose_batch(offers, awaited_names):
            node_id, batch = choice
            await self._copy_batch(node_id, batch)
            offers[node_id] = [image for image in offers[node_id] if image not in batch]
            unqueried = sorted(self._get_connected() - self._due_times.keys())
            offers |= await self._collect_offers(unqueried[:MAX_CONCURRENT_QUERIES])
            offers = {name: list(filter(self._is_lost, images)) for name, images in offers.items()}
            has_all_offers = not unqueried[MAX_CONCURRENT_QUERIES:]
            if has_all_offers and self._now() >= self._started_at + FIRST_NODE_SECONDS:
                # Pulls must not wait until the last export for an image that no node has.
                offered = set[str]().union(*self._offered_digests.values())
                self._images.set_recovering({image.reference for image in self._list_lost() if image.digest in offered})

    async def _collect_offers(self, node_ids: Sequence[str]) -> dict[str, list[FleetImage]]:
        """Return the lost images that each of these nodes has, and mark those images as recovering."""
        self._due_times.update(dict.fromkeys(node_ids, math.inf))
        lost = self._list_lost()
        node_digests = await asyncio.gather(*(self._query(node_id, lost) for node_id in node_ids))
        offers = {}
        for node_id, digests in zip(node_ids, node_digests, strict=True):
            self._offered_digests[node_id] = digests | self._offered_digests.get(node_id, frozenset())
            offers[node_id] = [image for image in lost if image.digest in digests]
        references = {image.reference for images in offers.values() for image in images}
        self._images.set_recovering(references.union(self._images.recovering))
        return offers

    def _list_lost(self) -> list[FleetImage]:
        return [image for images in self._images.lost.values() for image in images.values()]

    async def _query(self, node_id: str, images: Sequence[FleetImage]) -> Set[str]:
        with self._retry_later(node_id):
            return await find_node_images(self._relays, node_id, images)
        return frozenset()

    async def _copy_batch(self, node_id: str, batch: Sequence[FleetImage]) -> None:
        with self._retry_later(node_id):
            try:
                await copy_missing_blobs(self._relays, node_id, batch, self._images)
            finally:
                await self._images.restore_complete_images()
            recovered = {image.digest for image in batch if not self._is_lost(image)}
            _log.info("recovered images from a node", node=node_id, images=len(recovered))

    def _is_lost(self, image: FleetImage) -> bool:
        return image.platform in self._images.lost.get(image.reference, ())

    @contextmanager
    def _retry_later(self, node_id: str) -> Iterator[None]:
        """Log an error of the block, and schedule the node's next attempt."""
        try:
            yield
        except FairleadError as error:
            _log.warning("cannot recover images", node=node_id, error=error.message, next_step=error.next_step)
            self._errors[node_id] = f"{error.message} {error.next_step}".strip()
            if self._due_times[node_id] == math.inf:
                delay = self._retry_delays.get(node_id, FIRST_RETRY_SECONDS)
                self._due_times[node_id] = self._now() + delay
                self._retry_delays[node_id] = min(delay * RETRY_FACTOR, MAX_RETRY_SECONDS)
