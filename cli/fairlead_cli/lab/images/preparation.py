"""Chooses the origin and the images of a `lab up` run, and saves both for a run that resumes it."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_cli.lab import settings
from fairlead_cli.lab.images.image_source import AGENT_IMAGES, OPTIONAL_IMAGES, ImageSource, list_host_images
from fairlead_cli.lab.images.selection import ImageSelection, select_images
from fairlead_cli.lab.names import Lab


@dataclass(frozen=True)
class BuildEstimate:
    """The estimated seconds of building or pulling images before the cluster starts, and after its first pod."""

    initial: float
    deferred: float


def prepare_images(lab: Lab, source: ImageSource) -> tuple[ImageSelection, BuildEstimate]:
    """Resolve the origin of `source`, and return the images to provide with their build time. Requires the lock."""
    addons = settings.load_addons(lab.name)
    source.resolve_origin([*select_images(addons, (), can_defer=False).initial, *list_host_images(lab)])
    settings.save_image_origin(lab, source.origin)
    selection = select_images(addons, source.list_available(OPTIONAL_IMAGES), settings.can_defer_addons(lab))
    settings.save_addons_deferred(lab, bool(selection.deferred))
    initial = [*selection.initial, *list_host_images(lab), *AGENT_IMAGES]
    seconds = source.estimate_seconds(initial)
    # The add-ons reuse base images and Go packages, so they are estimated as an increment.
    total = source.estimate_seconds([*initial, *selection.deferred]) if selection.deferred else seconds
    return selection, BuildEstimate(seconds, total - seconds)
