"""Builds the message that lists an agent's image sources.

The sources are the zone's seed, then the fleet's registry with the digest of each image, and the settings of external
registries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from fairlead.agent.v1 import images_pb2
from fairlead_controller.model.fleet_image import FleetImage, ImageInventory
from fairlead_controller.model.registry import UpstreamRegistry
from fairlead_controller.plan import catalog
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.tenant_names import is_tenant_image

MAX_DELETED_TAGS = 1000
"""Every node receives the list after each push."""


def build_image_sources(
    images: FleetImages,
    platform: str,
    registries: Iterable[UpstreamRegistry],
    seed: str = "",
    seeding: images_pb2.Seeding | None = None,
    addresses: Sequence[str] = (),
) -> images_pb2.ImageSources:
    """Build the message that tells an agent which registries to pull images from, and with which credentials.

    The message lists only the images for `platform`, under their tags and build tags. `seed` is the "HOST:PORT" of the
    zone's seed, or empty if no seed is serving. `addresses` replace the registry's default address. If the fleet has
    no registry, the message lists none, so that agents forget a previous one.
    """
    message = images_pb2.ImageSources(accesses=map(_build_registry_access, registries), seeding=seeding)
    message.recovering.extend(sorted(images.recovering))
    served: Mapping[str, FleetImage] = {}
    if images.registry:
        message.registries.extend(filter(None, (seed, *(addresses or (images.registry,)))))
        served = images.inventory.select_platform(platform)
    message.images.extend(_build_image(reference, image) for reference, image in served.items())
    message.unavailable_images.extend(_list_unavailable_images(images.expected, served, platform))
    message.unavailable_images.extend(_list_deleted_tenant_tags(images))
    return message


def _list_deleted_tenant_tags(images: FleetImages) -> list[images_pb2.FleetImage]:
    """Return the tags that must not run from a node's cache, where a new tenant with the same name could guess them."""
    deleted = [
        reference
        for reference in images.list_deleted_tags()
        if is_tenant_image(reference) and not has_build_tag(reference) and reference not in images.expected.tags
    ]
    return [images_pb2.FleetImage(reference=reference, is_deleted=True) for reference in deleted[-MAX_DELETED_TAGS:]]


def _list_unavailable_images(
    expected: ImageInventory, served: Mapping[str, FleetImage], platform: str
) -> Iterator[images_pb2.FleetImage]:
    """Yield the images that a node cannot pull from the fleet, so that no public image takes their place in a pod."""
    matching = expected.select_platform(platform)
    for reference in sorted({*expected.tags, *matching} - served.keys()):
        yield _build_image(reference, matching.get(reference))


def _build_image(reference: str, image: FleetImage | None) -> images_pb2.FleetImage:
    message = images_pb2.FleetImage(reference=reference, is_public=catalog.is_public_image(reference))
    if image is not None:
        message.digest = image.digest
        message.image_id = image.image_id
    return message


def _build_registry_access(registry: UpstreamRegistry) -> images_pb2.RegistryAccess:
    """Convert an external registry's mirrors and credentials to the message that agents receive."""
    return images_pb2.RegistryAccess(
        registry=registry.host,
        mirrors=registry.mirrors,
        username=registry.username,
        password=registry.password,
        pods=registry.pods,
        ca_bundle=registry.ca_bundle,
    )
