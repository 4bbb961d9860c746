"""Orders and groups the lost images that nodes export. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import Any

from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.plan import catalog
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.own_images import RESTIC_REPOSITORY
from fairlead_wire.images.references import get_repository, normalize_reference
from fairlead_wire.kubernetes.object_fields import get_list

MAX_BATCH_BYTES = 512 << 20
"""Docker's classic image store copies an export to the node's disk before it sends the first byte."""


def choose_batch(
    offers: Mapping[str, Sequence[FleetImage]], awaited_names: Set[str]
) -> tuple[str, list[FleetImage]] | None:
    """Return the node and the images of the most urgent export, or None. `offers` has the images by node ID."""
    ranks = {node_id: [_rank(image, awaited_names) for image in images] for node_id, images in offers.items() if images}
    if not ranks:
        return None
    best, node_id = min((min(values), node_id) for node_id, values in ranks.items())
    urgent = (image for image, rank in zip(offers[node_id], ranks[node_id], strict=True) if rank == best)
    return node_id, next(split_into_batches(urgent))


def _rank(image: FleetImage, awaited_names: Set[str]) -> int:
    """Sites need restic for their volumes, and then their pods' images. A joining server needs the agent first."""
    repository = get_repository(image.reference)
    criteria = (
        repository == RESTIC_REPOSITORY,
        image.reference in awaited_names or image.digest in awaited_names,
        repository == catalog.AGENT_REPOSITORY,
        repository in catalog.RELEASE_REPOSITORIES,
        True,
    )
    return criteria.index(True)


def list_awaited_names(pods: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return the references and digests of the images of unready pods. No other node replaces a DaemonSet's pod."""
    names = set()
    for pod in pods:
        conditions = {item["type"]: item["status"] for item in get_list(pod, "status", "conditions")}
        is_daemon = any(owner["kind"] == "DaemonSet" for owner in get_list(pod, "metadata", "ownerReferences"))
        if conditions.get("Ready") != "True" and not is_daemon:
            for container in (*get_list(pod, "spec", "initContainers"), *get_list(pod, "spec", "containers")):
                name, _, digest = container["image"].partition("@")
                reference = normalize_reference(name)
                names |= {digest} if digest else {reference, strip_build_tag(reference)}
    return names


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
