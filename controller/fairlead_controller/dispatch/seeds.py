"""Chooses the seed of each zone, tracks its address, and notifies the affected agents of changes.

A seed is *chosen*, then *serving* once its agent reports an address, or *failed* until the node's next session. A seed
that fails or becomes unreachable is replaced by the next candidate. This state is in memory, so a restarted controller
chooses again as the agents reconnect.

If the fleet has pushed images, the holders of the controller's backup also run a seed, which keeps those images. Pods
in every zone can pull from a holder.

Many agents connect at once, so a request to choose again only sets a flag, and at most one task does the work. The task
clears the flag before it reads the nodes, so a request during the read causes another choice.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Protocol

import structlog

from fairlead.agent.v1 import images_pb2
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.batches import Batcher
from fairlead_controller.dispatch.image_sources import build_image_sources
from fairlead_controller.dispatch.seed_access import SeedAccess, list_allowed_ids
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet_image import ImageInventory
from fairlead_controller.model.node import Node
from fairlead_controller.model.seed import NO_SEED, Seed
from fairlead_controller.plan.catalog import REGISTRY_IMAGE, is_pushed_image
from fairlead_controller.plan.placement.seeds import choose_seeds, get_zone, rank_by_enrollment
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock, FleetImages
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.protocol.codec import to_message

SEED_PORT = 7073
_log = structlog.get_logger(__name__)


class RegistryAddresses(Protocol):
    """Knows the addresses that lead to the fleet's registry."""

    def list_registries(self, node_id: str, registry: str) -> tuple[str, ...]:
        """Return the addresses at which a node reaches the registry that serves at `registry`, best first."""
        ...

    def list_controller_hosts(self) -> frozenset[str]:
        """Return the hosts at which agents may expect the registry, in addition to its default address."""
        ...


class SeedRegistry:
    """Chooses and tracks the seed of each zone, which serves the fleet's images to the zone's nodes.

    `is_reachable(node_id)` returns whether work may start on a node. `notify(node_ids)` sends the current image sources
    to those nodes.
    """

    def __init__(
        self,
        store: Store,
        feed: ChangeFeed,
        clock: Clock,
        images: FleetImages,
        is_reachable: Callable[[str], bool],
        notify: Callable[[Collection[str]], None],
    ) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._images = images
        self._is_reachable = is_reachable
        self._notify = notify
        self._background = BackgroundTasks()
        self.access = SeedAccess(self._background, notify)
        self._endpoints: dict[str, str] = {}
        self._failures: dict[str, str] = {}
        self._seeds: Mapping[str, Seed] = {}
        self._seed_nodes: Mapping[str, Node] = {}
        self._holder_seeds: Mapping[str, str] = {}
        self._sources_batcher = Batcher("read image sources", self._read_image_sources, self._background)
        self._is_stale = self._is_refreshing = False
        self._spare_images: Mapping[str, tuple[str, ...]] | None = None
        self._spare_lists: Mapping[str, tuple[str, ...]] = {}
        self.registry_addresses: RegistryAddresses | None = None

    def on_session_started(self, node: Node) -> None:
        """Clear a connecting node's failure as an image mirror, and choose the mirrors again if the choice may change.

        Most nodes connect after their zone's seed and change nothing.
        """
        self._failures.pop(node.id, None)
        seed = self._seed_nodes.get(self._seeds.get(get_zone(node), NO_SEED).node_id)
        if (
            seed is None
            or not self.access.is_allowed(node.id)
            or node.id in self._seed_nodes
            or not self._is_eligible(seed.id)
            or rank_by_enrollment(node) < rank_by_enrollment(seed)
        ):
            self.schedule_refresh()

    def on_node_lost(self, node_id: str) -> None:
        """Discard an unreachable node's image mirror address, and choose the mirrors again if the node was one."""
        self._endpoints.pop(node_id, None)
        if node_id in self._seed_nodes or node_id in self._holder_seeds:
            self.schedule_refresh()

    def handle_report(self, node_id: str, report: images_pb2.SeedReport) -> None:
        """Record an agent's report that the image mirror for its zone is serving or has failed.

        After a failure, the next candidate replaces the node until the node's next session.
        """
        self.access.record_report(node_id, report.is_restricted)
        previous = self._endpoints.pop(node_id, ""), self._failures.pop(node_id, "")
        if report.at:
            self._endpoints[node_id] = report.at
        else:
            self._failures[node_id] = report.reason
        if previous == (report.at, report.reason):
            return
        self._background.start(self._log_report(node_id, report), f"record the image cache status of node {node_id}")
        self.schedule_refresh()

    def schedule_refresh(self) -> None:
        """Choose each zone's image mirror node again, in the background. Repeated calls are coalesced."""
        if not self._seeds and not self._holder_seeds and REGISTRY_IMAGE not in self._images.expected.tags:
            return
        self._is_stale = True
        if not self._is_refreshing:
            self._is_refreshing = True
            self._background.start(self._refresh_until_current(), "choose each zone's seed (image cache)")

    async def get_image_sources(self, node: Node) -> images_pb2.ImageSources:
        """Return the current message that tells a node's agent where to pull images from."""
        return await self._sources_batcher.submit(node)

    def set_spare_images(
        self,
        spares: Mapping[str, tuple[str, ...]],
        connected: Collection[str],
        restic_only: Mapping[str, tuple[str, ...]] | None = None,
    ) -> None:
        """Set the images that nodes keep for a takeover, by node ID. Until the first call, nodes keep their lists.

        The nodes in `restic_only` store volume copies, and run no seed for the pushed images.
        """
        previous = self._spare_images
        previous_lists = self._spare_lists
        self._spare_images = spares
        self._spare_lists = {**(restic_only or {}), **spares}
        changed = (node_id for node_id in connected if previous_lists.get(node_id) != self._spare_lists.get(node_id))
        self._notify(list(connected if previous is None else changed))
        if previous is None or previous.keys() != spares.keys():
            self.schedule_refresh()

    def is_seed(self, node: Node) -> bool:
        """Return whether the node is chosen to mirror the fleet's images for its zone, or to keep the pushed ones."""
        return self._seeds.get(get_zone(node), NO_SEED).node_id == node.id or self._keeps_images(node)

    def all(self) -> Mapping[str, Seed]:
        """Return the seeds, which are the nodes that mirror the fleet's images, by zone."""
        return self._seeds

    async def close(self) -> None:
        """Cancel the background tasks."""
        await self._background.close()

    def _is_eligible(self, node_id: str) -> bool:
        """Return whether the node can be its zone's image mirror: it is reachable and has not failed in that role."""
        return self._is_reachable(node_id) and node_id not in self._failures

    def _keeps_images(self, node: Node) -> bool:
        """Return whether the node is a holder that must run a seed for the pushed images."""
        if node.id not in (self._spare_images or ()) or node.address in self._list_controller_hosts():
            return False
        expected = self._images.expected
        return node.platform in expected.get_platform_images(REGISTRY_IMAGE) and _has_pushed_image(expected.tags)

    def _list_controller_hosts(self) -> set[str]:
        """Return the addresses that never get a seed. With a certificate for one, a node could pose as the registry."""
        hosts = {self._images.registry.rpartition(":")[0]}
        return hosts.union(self.registry_addresses.list_controller_hosts() if self.registry_addresses else ())

    async def _read_image_sources(self, nodes: Sequence[Node]) -> Sequence[images_pb2.ImageSources]:
        """Build the message for each node that tells its agent where to pull images from.

        Nodes with identical sources share one message.
        """
        registries, proxy, fleet, enrolled = await self._store.read(
            lambda repositories: (
                repositories.registries.all(),
                repositories.registries.get_node_proxy(),
                repositories.fleets.get(),
                repositories.nodes.all(),
            )
        )
        lineage = fleet.lineage if fleet else ""
        messages: dict[tuple[object, ...], images_pb2.ImageSources] = {}

        def get_message(node: Node) -> images_pb2.ImageSources:
            seed = self._seeds.get(get_zone(node), NO_SEED)
            addresses = self._list_registries(node)
            spares = None if self._spare_images is None else self._spare_lists.get(node.id, ())
            seeding_id = node.id if self.is_seed(node) or node.id in self._holder_seeds else ""
            key = seed, seeding_id, self._is_reachable(node.id), node.platform, addresses, spares
            if key not in messages:
                seeding = self._build_seeding(node, lineage, enrolled)
                messages[key] = build_image_sources(
                    self._images, node.platform, registries, seed.at, seeding, addresses
                )
                messages[key].stops_seed = seeding is None and self._can_decide_role(node)
                if spares is not None:
                    holders = self._holder_seeds
                    messages[key].spares.CopyFrom(
                        images_pb2.SpareImages(
                            references=spares, holders=sorted(holders.values()), own_seed=holders.get(node.id, "")
                        )
                    )
                if proxy is not None:
                    messages[key].proxy.CopyFrom(to_message(proxy, images_pb2.HttpProxy))
            return messages[key]

        return [get_message(node) for node in nodes]

    def _list_registries(self, node: Node) -> tuple[str, ...]:
        """Return the addresses at which the node reaches the fleet's registry, best first."""
        if self.registry_addresses is None or not self._images.registry:
            return (self._images.registry,)
        return self.registry_addresses.list_registries(node.id, self._images.registry)

    def _can_decide_role(self, node: Node) -> bool:
        """Return whether the controller knows if the node must run a seed, and may change the node."""
        may_become_holder = self._spare_images is None and _has_pushed_image(self._images.expected.tags)
        return bool(self._images.registry) and self._is_reachable(node.id) and not may_become_holder

    def _build_seeding(self, node: Node, lineage: str, enrolled: Sequence[Node]) -> images_pb2.Seeding | None:
        """Return the message that starts or removes a node's seed, or None to keep the seed's volume."""
        if not self._can_decide_role(node):
            return None
        if not self.is_seed(node):
            # A former holder, such as the node that has taken over, can have the only copy of a lost image.
            has_lost_image = _has_pushed_image(self._images.lost.keys() & self._images.expected.tags)
            return None if has_lost_image else images_pb2.Seeding(lineage=lineage)
        return images_pb2.Seeding(
            wanted=True,
            image=_choose_seed_image(self._images.expected, node.platform),
            address=node.address,
            port=SEED_PORT,
            source=self._list_registries(node)[0],
            keeps_images=self._keeps_images(node),
            allowed_node_ids=list_allowed_ids(enrolled),
        )

    async def _refresh_until_current(self) -> None:
        """Choose each zone's image mirror node, and repeat if another refresh was requested in the meantime."""
        try:
            while self._is_stale:
                self._is_stale = False
                nodes = await self._store.read(lambda repositories: repositories.nodes.all())
                self._update_seeds(nodes)
        finally:
            self._is_refreshing = False

    def _update_seeds(self, nodes: Iterable[Node]) -> None:
        """Choose each zone's image mirror node, and notify the nodes whose mirror role or mirror address changed."""
        members = tuple(nodes)
        previous = self._seeds
        self._seeds = self._choose_seeds(members)
        seed_ids = {seed.node_id for seed in self._seeds.values()}
        self._seed_nodes = {node.id: node for node in members if node.id in seed_ids}
        self.access.update(members, lambda node: self.is_seed(node) or not self._is_reachable(node.id))
        previous_holders = self._holder_seeds
        self._holder_seeds = {
            node.id: self._endpoints[node.id]
            for node in members
            if node.id in self._endpoints and self._keeps_images(node)
        }
        if previous_holders != self._holder_seeds:
            self._notify([node.id for node in members])
        elif previous != self._seeds:
            self._notify(
                [
                    node.id
                    for node in members
                    if _get_seed_settings(node, previous) != _get_seed_settings(node, self._seeds)
                ]
            )

    def _choose_seeds(self, nodes: Sequence[Node]) -> Mapping[str, Seed]:
        """Choose the node that mirrors images for each zone, among the nodes whose platform has the mirror's image."""
        platforms = self._images.get_platform_images(REGISTRY_IMAGE)
        hosts = self._list_controller_hosts()
        eligible_ids = {node.id for node in nodes if node.platform in platforms and self._is_eligible(node.id)}
        seed_ids = choose_seeds((node for node in nodes if node.address not in hosts), eligible_ids)
        return {zone: Seed(node_id, self._endpoints.get(node_id, "")) for zone, node_id in seed_ids.items()}

    async def _log_report(self, node_id: str, report: images_pb2.SeedReport) -> None:
        """Write to the process log and the event log that a node's image mirror is serving or has failed."""
        node = await self._store.read(lambda repositories: repositories.nodes.get(node_id))
        if node is None:
            return
        event = _make_seed_event(node, report)
        _log.info(event.kind, node=node.name, at=report.at, why=report.reason)
        await self._store.write_relaxed(lambda repositories: repositories.events.append(event, self._clock.now()))
        self._feed.publish("events")


def _has_pushed_image(tags: Iterable[str]) -> bool:
    return any(map(is_pushed_image, tags))


def _choose_seed_image(inventory: ImageInventory, platform: str) -> str:
    """Return the build tag of the registry image, so that a seed is replaced when its image changes.

    An image that an older controller stored keeps its plain tag, so that upgrading the controller replaces no seed.
    """
    image = inventory.get_platform_images(REGISTRY_IMAGE).get(platform)
    build = add_build_tag(REGISTRY_IMAGE, [image.image_id]) if image else ""
    return build if build in inventory.stored else REGISTRY_IMAGE


def _get_seed_settings(node: Node, by_zone: Mapping[str, Seed]) -> tuple[bool, str]:
    """Return whether the node is its zone's image mirror, and the address of that zone's mirror."""
    seed = by_zone.get(get_zone(node), NO_SEED)
    return seed.node_id == node.id, seed.at


def _make_seed_event(node: Node, report: images_pb2.SeedReport) -> Event:
    """Return the event for a node that started serving the fleet's images to its zone, or failed to."""
    audience = f"zone {get_zone(node)}" if get_zone(node) else "nodes without a zone"
    if report.at:
        return Event(
            "seed-serves", f"{node.name} is serving the fleet's images to {audience} at {report.at}.", "", node.name
        )
    message = f"{node.name} cannot serve the fleet's images to {audience}: {report.reason}"
    return Event("seed-failed", f"{message.rstrip('.')}.", "", node.name)
