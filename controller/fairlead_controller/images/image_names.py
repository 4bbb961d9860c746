"""Lists the names under which a pod can start an image of the fleet's registry. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.images.image_files import build_index
from fairlead_controller.images.manifests import compute_digest
from fairlead_controller.model.fleet_image import ImageInventory, TaggedImages
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.references import get_repository


def list_names(tags: TaggedImages) -> set[str]:
    """Return the references of tags and build tags, with "REPOSITORY@DIGEST" for each of their manifests."""
    names = set(tags)
    for reference, images in tags.items():
        digests = [image.digest for image in images.values()]
        manifests = {platform: image.manifest.encode() for platform, image in images.items()}
        if len(manifests) > 1 and all(manifests.values()):
            digests.append(compute_digest(build_index(manifests)))
        names.update(f"{get_repository(reference)}@{digest}" for digest in digests)
    return names


def list_all_names(inventory: ImageInventory) -> set[str]:
    """Return the names of all tags and builds."""
    return list_names({**inventory.tags, **inventory.builds})


def list_names_by_tag(inventory: ImageInventory, references: Iterable[str]) -> dict[str, set[str]]:
    """Return the names of each tag and of its builds, which are deleted with the tag."""
    names = {reference: list_names({reference: inventory.tags[reference]}) for reference in references}
    for build, images in inventory.builds.items():
        if (reference := strip_build_tag(build)) in names:
            names[reference] |= list_names({build: images})
    return names
