"""Copies the pushed images to the holders of the controller's backup, and tracks which images have a copy.

Each round sends every holder the whole list. The agent compares the list with its disk, so a restart or a deleted file
needs no special case. A round runs when the images or the holders have changed, and otherwise once a minute. A push
does not wait for the round, which can be busy with older images, and requests its own copies.

A restored database may not list the newest images. Each request names its lineage, so that holders keep those images.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.model.fleet_image import FleetImage, ImageInventory, TaggedImages, UncopiedImages
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import is_pushed_image
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock, FleetImages, Instructions
from fairlead_wire.errors import FairleadError
from fairlead_wire.images.tenant_names import is_tenant_image

POLL_SECONDS = 5.0
ROUND_INTERVAL_SECONDS = 60.0
GRACE_SECONDS = 120.0
"""After a push or a restart, the holders need time to connect and to start their seeds."""
START_SECONDS = 120.0
MIN_BYTES_PER_SECOND = 1_000_000


def list_pushed_images(tags: TaggedImages) -> list[FleetImage]:
    """Return the users' images of all platforms, newest first and tenants' last. A full disk leaves out the last."""
    images = (image for name in filter(is_pushed_image, tags) for image in tags[name].values())
    return sorted(images, key=lambda image: (is_tenant_image(image.reference), -image.put_at))


def _list_kept_images(inventory: ImageInventory) -> list[FleetImage]:
    """Return the pushed images, and then the superseded builds that `fairlead deploy` can have pinned by digest."""
    superseded = inventory.builds.keys() - inventory.current_builds.keys()
    builds = {name: inventory.builds[name] for name in sorted(superseded) if is_tenant_image(name)}
    return list_pushed_images(inventory.tags) + list_pushed_images(builds)


class PushedImageCopies:
    """The background worker that keeps a copy of each pushed image on the nodes that `get_holders()` returns."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        instructions: Instructions,
        images: FleetImages,
        get_holders: Callable[[], Sequence[Node]],
    ) -> None:
        self._store = store
        self._clock = clock
        self._instructions = instructions
        self._images = images
        self._get_holders = get_holders
        self._started_at = clock.now()
        self._digests: dict[str, set[str]] = {}
        self._failures: dict[str, str] = {}

    async def run(self) -> None:
        """Run rounds until canceled."""
        now = asyncio.get_running_loop().time
        while True:
            inputs = self._get_inputs()
            await self.refresh()
            next_round = now() + ROUND_INTERVAL_SECONDS
            while now() < next_round and self._get_inputs() == inputs:  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)

    async def refresh(self) -> None:
        """Bring the holders' copies up to date. Lost images are included, because a holder can have their only copy."""
        holder_ids = {node.id for node in self._get_holders()}
        for node_id in self._digests.keys() - holder_ids:
            del self._digests[node_id]
            self._failures.pop(node_id, None)
        await self.copy(_list_kept_images(self._images.expected), is_complete=True)

    async def copy(self, images: Sequence[FleetImage], is_complete: bool = False) -> Mapping[str, str]:
        """Store images on the holders. Return each holder's failure by node name, which is empty after a success."""
        holders = self._get_holders() if images else ()
        failures = await asyncio.gather(*(self._copy_to(node, images, is_complete) for node in holders))
        return {node.name: failure for node, failure in zip(holders, failures, strict=True)}

    def find_uncopied(self) -> UncopiedImages:
        """Return the images that the holders have had time to store, but that none of them has."""
        holders = self._get_holders()
        copied = set[str]().union(*(self._digests.get(node.id, ()) for node in holders))
        before = self._clock.now() - GRACE_SECONDS
        if not holders or self._started_at > before:
            return UncopiedImages()
        images = list_pushed_images(self._images.inventory.tags)
        references = {image.reference for image in images if image.digest not in copied and image.put_at <= before}
        failures = {node.name: self._failures.get(node.id, "") for node in holders}
        return UncopiedImages(tuple(sorted(references)), failures)

    def _get_inputs(self) -> tuple[object, ...]:
        return self._images.expected, {node.id for node in self._get_holders()}

    def _list_eviction_order(self) -> list[str]:
        """Return the digests of pushed images, least important first. Lost images keep their copies."""
        by_priority = dict.fromkeys(image.digest for image in _list_kept_images(self._images.inventory))
        return list(reversed(by_priority))

    async def _copy_to(self, node: Node, images: Sequence[FleetImage], is_complete: bool) -> str:
        fleet = await self._store.read(lambda repositories: repositories.fleets.get())
        request = images_pb2.KeepImages(
            is_complete=is_complete,
            eviction_order=self._list_eviction_order(),
            lost_digests=[image.digest for image in list_pushed_images(self._images.lost)],
            lineage=fleet.lineage if fleet else "",
        )
        for image in images:
            request.images.add(reference=image.reference, digest=image.digest)
        copied = self._digests.setdefault(node.id, set())
        timeout = _compute_timeout(image for image in images if image.digest not in copied)
        try:
            result = await self._instructions.execute(node.id, session_pb2.Instruction(keep_images=request), timeout)
        except FairleadError as error:  # the copies are probably still on the node's disk
            self._failures[node.id] = error.message
            return error.message
        kept = result.kept_images
        copied -= {image.digest for image in images}
        copied &= {image.digest for image in _list_kept_images(self._images.expected)}
        copied.update(kept.digests)
        if kept.failure or is_complete:
            self._failures[node.id] = kept.failure
        return kept.failure


def _compute_timeout(missing: Iterable[FleetImage]) -> float:
    sizes = {digest: size for image in missing for digest, size in image.blobs.items()}
    return START_SECONDS + sum(sizes.values()) / MIN_BYTES_PER_SECOND
