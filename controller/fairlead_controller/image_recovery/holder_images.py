"""Chooses the spare images that the holders of the controller's backup keep for a takeover.

One task periodically announces each holder's list, and checks that the holder has the controller's image. Agents do the
pulling. A holder that reboots keeps its role for a few minutes, so that no other node pulls all images for nothing.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from importlib.metadata import version

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.fleet_state.copy_holders import CopyPlacement, read_copy_placement
from fairlead_controller.model.backups.node_backups import MissingControllerImage
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.fleet_image import ImageInventory
from fairlead_controller.model.node import Node
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import choose_pins, choose_release, resolve_node_image
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock, FleetImages, Instructions, Sessions
from fairlead_wire.errors import FairleadError
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.references import normalize_reference

CONTROLLER_IMAGE = f"{catalog.CONTROLLER_REPOSITORY}:{version('fairlead')}"
AGENT_IMAGE = f"{catalog.AGENT_REPOSITORY}:{version('fairlead')}"
INTERVAL_SECONDS = 5.0
PAUSE_FACTOR = 100
"""In a large fleet, reading the nodes takes at most a hundredth of the time."""
REBOOT_SECONDS = 300.0
CHECK_INTERVAL_SECONDS = 60.0
PULL_GRACE_SECONDS = 120.0
FIND_TIMEOUT_SECONDS = 10.0
SpareLists = Mapping[str, tuple[str, ...]]
Announce = Callable[[SpareLists, SpareLists], None]
"""Receives the references by node ID: for the holders of the backup, and for those of volume copies."""


def list_restic_images(inventory: ImageInventory, clusters: Sequence[Cluster], platform: str) -> tuple[str, ...]:
    """Return the build tags of the restic images with which these clusters restore their volumes."""
    available = inventory.select_platform(platform)
    supported = (cluster for cluster in clusters if catalog.is_supported(cluster.spec.spec.kubernetes))
    tags = (normalize_reference(catalog.get_cluster_release(item).get_image(catalog.RESTIC)) for item in supported)
    return tuple(add_build_tag(tag, [available[tag].image_id]) for tag in dict.fromkeys(tags) if tag in available)


def list_spare_images(inventory: ImageInventory, clusters: Sequence[Cluster], platform: str) -> tuple[str, ...]:
    """Return the references that a holder keeps, most important first, or nothing if it could not take over.

    A takeover starts the controller by its plain tag. The other images have build tags, which replace no image on the
    node. Only the controller and the agent are listed without `clusters`, so that pulls do not delay the first
    cluster's creation.
    """
    if not inventory.get_platform_images(CONTROLLER_IMAGE):
        return ()
    available = inventory.select_platform(platform)
    tags = (AGENT_IMAGE, catalog.REGISTRY_IMAGE) if clusters else (AGENT_IMAGE,)
    references = [CONTROLLER_IMAGE, *list_restic_images(inventory, clusters, platform)]
    references += [add_build_tag(tag, [available[tag].image_id]) for tag in tags if tag in available]
    for cluster in clusters:
        references += [resolve_node_image(tag, cluster.image_pins, platform) for tag in cluster.image_pins]
    for cluster in clusters:  # after an import, the next apply needs other builds
        if catalog.is_supported(kubernetes := cluster.spec.spec.kubernetes):
            pins = choose_pins(choose_release(kubernetes, cluster, inventory.tags), None, inventory.get_platform_images)
            references += [resolve_node_image(tag, pins, platform) for tag in pins]
    return tuple(name for name in dict.fromkeys(map(normalize_reference, references)) if name in available)


class HolderImages:
    """Announces the holders' spare images, and reports the holders that could not start the controller.

    `list_copy_holders()` returns the nodes that store volume copies.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        sessions: Sessions,
        instructions: Instructions,
        images: FleetImages,
        list_copy_holders: Callable[[], Sequence[Node]],
    ) -> None:
        self._list_copy_holders = list_copy_holders
        self._store = store
        self._clock = clock
        self._sessions = sessions
        self._instructions = instructions
        self._images = images
        self.holders: Sequence[Node] = ()
        self._announce: Announce | None = None
        self._checked_at = 0.0
        self._read_seconds = 0.0
        self._missing_since: dict[str, float] = {}

    async def run(self, announce: Announce) -> None:
        """Keep the lists current until canceled."""
        self._announce = announce
        while True:
            await asyncio.sleep(max(INTERVAL_SECONDS, PAUSE_FACTOR * self._read_seconds))
            await self.refresh(announce)

    async def choose_missing_holders(self) -> None:
        """Choose the holders early if there are none, as in the first seconds after a start. Raises `FairleadError`."""
        if self._announce is not None and not self.holders:
            await self.refresh(self._announce)

    async def refresh(self, announce: Announce) -> None:
        """Announce the current lists, and check the holders if that is due. Raises `FairleadError`."""
        now = self._clock.now()
        recent = {node_id for node_id, at in self._sessions.get_last_seen().items() if now - at < REBOOT_SECONDS}
        placement, clusters = await self._store.read(partial(self._read, recent | self._sessions.get_connected_ids()))
        inventory = self._images.expected
        # A lab's controller is not on a node, and does not run from an image.
        expects_takeover = placement.own is not None or CONTROLLER_IMAGE in inventory.tags
        self.holders = placement.holders if expects_takeover else ()
        announce(
            {node.id: list_spare_images(inventory, clusters, node.platform) for node in self.holders},
            {node.id: list_restic_images(inventory, clusters, node.platform) for node in self._list_copy_holders()},
        )
        if abs(now - self._checked_at) >= CHECK_INTERVAL_SECONDS:
            self._checked_at = now
            missing = [node.id for node in self.holders if await self._is_image_missing(node)]
            self._missing_since = {node_id: self._missing_since.get(node_id, now) for node_id in missing}

    def list_missing_images(self) -> Iterator[MissingControllerImage]:
        """Yield each holder that has had time to pull the controller's image, but does not have it."""
        for node in self.holders:
            since = self._missing_since.get(node.id)
            if since is not None and self._checked_at - since >= PULL_GRACE_SECONDS:
                is_served = node.platform in self._images.get_platform_images(CONTROLLER_IMAGE)
                yield MissingControllerImage(
                    node, CONTROLLER_IMAGE, is_served, since, self._sessions.get_usage(node.id)
                )

    def _read(self, present: set[str], repositories: Repositories) -> tuple[CopyPlacement, list[Cluster]]:
        """Return the holders, and the clusters that are not being created."""
        started = time.thread_time()
        placement = read_copy_placement(repositories, present)
        clusters = repositories.clusters.all() if placement.holders else ()
        created = [item for item in clusters if item.revision > 1 or not repositories.operations.get_running(item.name)]
        self._read_seconds = time.thread_time() - started
        return placement, created

    async def _is_image_missing(self, node: Node) -> bool:
        request = session_pb2.Instruction(find_images=images_pb2.FindImages(references=[CONTROLLER_IMAGE]))
        try:
            return not (await self._instructions.execute(node.id, request, FIND_TIMEOUT_SECONDS)).images.references
        except FairleadError:  # an unreachable agent or Docker has its own concern
            return node.id in self._missing_since
