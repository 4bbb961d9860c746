"""Builds the message that lists an agent's image sources.

The sources are the zone's seed, then the fleet's registry with the digest of each image, and the settings of external
registries.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fairlead.agent.v1 import images_pb2
from fairlead_controller.model.registry import UpstreamRegistry
from fairlead_controller.ports import FleetImages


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
    if images.registry:
        message.registries.extend(filter(None, (seed, *(addresses or (images.registry,)))))
        message.images.extend(
            images_pb2.FleetImage(reference=reference, digest=image.digest, image_id=image.image_id)
            for reference, image in images.inventory.select_platform(platform).items()
        )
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
