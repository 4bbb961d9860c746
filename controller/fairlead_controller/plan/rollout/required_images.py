"""Lists the images that a node needs, and computes how much it has to download."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from fairlead_controller.model.fleet_image import FleetImage
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task_images import list_addon_images, list_task_images


@dataclass(frozen=True)
class MissingImage:
    """An image that a node needs and does not have.

    `size` is the number of bytes to download, 0 if unknown. `in_fleet` is set if the fleet's registry has the image.
    """

    reference: str
    size: int = 0
    in_fleet: bool = False


def list_required_images(assignment: Assignment) -> tuple[str, ...]:
    """Return the full references of all images that an assignment needs.

    This includes add-on images and the images that a component starts itself.
    """
    task_images = (image for task in assignment.tasks for image in list_task_images(task))
    return tuple(sorted({normalize_reference(image) for image in (*task_images, *list_addon_images(assignment))}))


def list_missing_images(
    references: Iterable[str], present: Collection[str], fleet: Mapping[str, FleetImage]
) -> tuple[MissingImage, ...]:
    """Return the images in `references` that are not `present`, in order, with their download sizes.

    `fleet` has the fleet's images for the node's platform, by full reference. A layer counts only once, and not at all
    if the node already has it.
    """
    return tuple(_iter_missing_images([*references], present, fleet))


def _iter_missing_images(
    references: Collection[str], present: Collection[str], fleet: Mapping[str, FleetImage]
) -> Iterator[MissingImage]:
    present_images = (fleet[reference] for reference in references if reference in present and reference in fleet)
    present_blobs = {blob for image in present_images for blob in image.blobs}
    for reference in references:
        if reference in present:
            continue
        if (image := fleet.get(reference)) is None:
            yield MissingImage(reference)
            continue
        yield MissingImage(
            reference, sum(size for blob, size in image.blobs.items() if blob not in present_blobs), in_fleet=True
        )
        present_blobs |= set(image.blobs)
