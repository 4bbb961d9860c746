"""Orders and groups the lost images that nodes export. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.plan import catalog
from fairlead_wire.images.references import get_repository

MAX_BATCH_BYTES = 512 << 20
"""Docker's classic image store copies an export to the node's disk before it sends the first byte."""


def group_by_urgency(images: Iterable[FleetImage]) -> tuple[list[FleetImage], ...]:
    """Return the agent's images, which a joining server needs first, the clusters' images, and all others."""
    agents, components, others = groups = (list[FleetImage](), list[FleetImage](), list[FleetImage]())
    for image in images:
        repository = get_repository(image.reference)
        if repository == catalog.AGENT_REPOSITORY:
            agents.append(image)
        elif repository in catalog.RELEASE_REPOSITORIES:
            components.append(image)
        else:
            others.append(image)
    return groups


def split_into_batches(images: Iterable[FleetImage]) -> Iterator[list[FleetImage]]:
    """Yield groups of images to export together. Images with the same base are adjacent, so Docker reads it once."""
    batch: list[FleetImage] = []
    blobs: dict[str, int] = {}
    for image in sorted(images, key=lambda image: [blob for blob in image.blobs if blob != image.image_id]):
        added_bytes = sum(size for digest, size in image.blobs.items() if digest not in blobs)
        if batch and added_bytes and sum(blobs.values()) + added_bytes > MAX_BATCH_BYTES:
            yield batch
            batch = []
            blobs = {}
        batch.append(image)
        blobs.update(image.blobs)
    if batch:
        yield batch
