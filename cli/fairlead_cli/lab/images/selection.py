"""Decides which images a run of `lab up` provides, and which of them can wait until the first pod has run. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from fairlead_cli.bundle.kubernetes_release import CONTAINERD
from fairlead_cli.lab.images.image_source import COMPONENTS, OPTIONAL_IMAGES
from fairlead_cli.lab.names import AddonSet, PodRuntime

_BASIC_IMAGES = ("local-path-provisioner", "busybox", "network-policies")
_USUAL_IMAGES = (*_BASIC_IMAGES, "metrics-server")
ADDON_SET_IMAGES: Mapping[AddonSet, tuple[str, ...]] = {
    AddonSet.NONE: (),
    AddonSet.BASIC: _BASIC_IMAGES,
    AddonSet.USUAL: _USUAL_IMAGES,
    AddonSet.ALL: (*_USUAL_IMAGES, "metallb-controller", "metallb-speaker", "traefik", "gateway-api", "ingress-gate"),
}


@dataclass(frozen=True)
class ImageSelection:
    """The component and add-on images of one run, by recipe name.

    Servers get `initial` before the cluster is created, and `deferred` after its first pod has run.
    """

    initial: tuple[str, ...] = COMPONENTS
    deferred: tuple[str, ...] = ()

    @property
    def omitted(self) -> tuple[str, ...]:
        """The optional images that the servers do not get."""
        return tuple(name for name in OPTIONAL_IMAGES if name not in (*self.initial, *self.deferred))


def select_images(
    addons: AddonSet, available: Collection[str], can_defer: bool, runtime: PodRuntime = PodRuntime.DOCKER
) -> ImageSelection:
    """Select the images that the add-ons and the runtime need, and all optional images `available` without a build.

    Add-on images that are not available are deferred if `can_defer` is set.
    """
    missing = [name for name in ADDON_SET_IMAGES[addons] if name not in available]
    optional = {*available, *(() if can_defer else missing)}
    if runtime is PodRuntime.CONTAINERD:
        optional.add(CONTAINERD)
    initial = tuple(name for name in COMPONENTS if name not in OPTIONAL_IMAGES or name in optional)
    return ImageSelection(initial, tuple(missing) if can_defer else ())
