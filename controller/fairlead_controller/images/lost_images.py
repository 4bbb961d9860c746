"""Compares the images that the database lists with those on disk. No I/O."""

from __future__ import annotations

from fairlead_controller.model.fleet_image import FleetImage, TaggedImages


def select_lost(recorded: TaggedImages, stored: TaggedImages) -> TaggedImages:
    """Return the recorded images that are not stored, and that no later push has replaced."""

    def is_lost(reference: str, image: FleetImage) -> bool:
        present = stored.get(reference, {}).get(image.platform)
        return present is None or (present.digest != image.digest and present.put_at < image.put_at)

    lost = {
        reference: {platform: image for platform, image in images.items() if is_lost(reference, image)}
        for reference, images in recorded.items()
    }
    return {reference: images for reference, images in lost.items() if images}


def merge_images(stored: TaggedImages, lost: TaggedImages) -> TaggedImages:
    """Return the images that the registry would have without any loss."""
    return {reference: {**stored.get(reference, {}), **lost.get(reference, {})} for reference in {*stored, *lost}}
