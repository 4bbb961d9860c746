"""Chooses the origin and the images of a `lab up` run, and saves both for a run that resumes it."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.bundle.kubernetes_release import HELM
from fairlead_cli.lab import settings
from fairlead_cli.lab.images.image_source import AGENT_IMAGES, OPTIONAL_IMAGES, ImageSource, list_host_images
from fairlead_cli.lab.images.selection import ADDON_SET_IMAGES, ImageSelection, select_images
from fairlead_cli.lab.names import AddonSet, Lab


@dataclass(frozen=True)
class BuildEstimate:
    """The estimated cost of the images that the cluster requires to start, and of all images of the run."""

    initial: BuildCost
    total: BuildCost


def choose_quick_addons(lab: Lab, source: ImageSource) -> AddonSet:
    """Return all add-ons if their images are cached or can be pulled, and otherwise the basic add-ons."""
    _resolve_origin(lab, source, AddonSet.BASIC)
    cheap = (*ADDON_SET_IMAGES[AddonSet.BASIC], "ingress-gate")  # The gate always compiles, within seconds.
    others = [name for name in ADDON_SET_IMAGES[AddonSet.ALL] if name not in cheap]
    return AddonSet.BASIC if source.estimate_cost(others).compiles else AddonSet.ALL


def prepare_images(lab: Lab, source: ImageSource, *, skips_helm: bool = False) -> tuple[ImageSelection, BuildEstimate]:
    """Resolve the origin of `source`, and return the images to provide with their build cost. Requires the lock."""
    addons = settings.load_addons(lab.name)
    runtime = settings.load_runtime(lab.name)
    _resolve_origin(lab, source, addons)
    settings.save_image_origin(lab, source.origin)
    optional = [name for name in OPTIONAL_IMAGES if name != HELM] if skips_helm else OPTIONAL_IMAGES
    selection = select_images(addons, source.list_available(optional), settings.can_defer_addons(lab), runtime)
    settings.save_addons_deferred(lab, bool(selection.deferred))
    initial = [*selection.initial, *list_host_images(lab), *AGENT_IMAGES]
    cost = source.estimate_cost(initial)
    total = source.estimate_cost([*initial, *selection.deferred]) if selection.deferred else cost
    return selection, BuildEstimate(cost, total)


def _resolve_origin(lab: Lab, source: ImageSource, addons: AddonSet) -> None:
    selection = select_images(addons, (), can_defer=False, runtime=settings.load_runtime(lab.name))
    source.resolve_origin([*selection.initial, *list_host_images(lab)])
