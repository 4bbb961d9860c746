"""Finds the images that a snapshot's workloads name, and that the fleet's registry no longer has.

The agent reads the names from the snapshot itself, so the release that created the snapshot does not matter.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fairlead_controller.images.image_names import list_all_names
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan import catalog
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.references import get_repository, normalize_reference
from fairlead_wire.images.tenant_names import is_tenant_image
from fairlead_wire.protocol.workload_images import WorkloadImages

MAX_LISTED_IMAGES = 50


@dataclass(frozen=True)
class SnapshotImages:
    """The images that a snapshot needs and the registry is missing, and the reason that there can be others."""

    missing: tuple[str, ...] = ()
    unchecked_reason: str = ""


def list_pushed_repositories(images: FleetImages, cluster: Cluster) -> list[str]:
    """Return the repositories that the registry has or had, except those of components and add-ons.

    The spec determines the images of the latter, whatever the snapshot has.
    """
    references = {*images.expected.tags, *images.list_deleted_tags()}
    managed = {get_repository(reference) for reference in catalog.get_cluster_release(cluster).images.values()}
    return sorted(set(map(get_repository, references)) - managed)


def check_snapshot_images(images: FleetImages, found: WorkloadImages) -> SnapshotImages:
    """Compare the images in a snapshot with the registry. Any other tag of a repository can be a public image."""
    known = {*images.expected.tags, *map(normalize_reference, images.list_deleted_tags())}
    served = list_all_names(images.inventory)

    def is_from_fleet(name: str) -> bool:
        if is_tenant_image(name):  # A variable can contain only the tenant's prefix.
            return any(get_repository(name).split("/")[2:])
        return name in known or has_build_tag(name) or "@" in name

    missing = tuple(image.name for image in found.images if image.name not in served and is_from_fleet(image.name))
    if found.is_complete:
        return SnapshotImages(missing)
    return SnapshotImages(missing, found.failure or "The agent is too old.")


def describe_snapshot_images(images: SnapshotImages) -> Iterator[str]:
    """Yield the effects of a restore on the workloads whose images are gone."""
    if images.missing:
        omitted = len(images.missing) - MAX_LISTED_IMAGES
        suffix = f" and {omitted} more" if omitted > 0 else ""
        yield (
            "The snapshot's workloads or their rollback history use images that are not in the fleet's registry: "
            f"{', '.join(images.missing[:MAX_LISTED_IMAGES])}{suffix}. Push these images again, or their pods may "
            "not start."
        )
    if images.unchecked_reason:
        yield (
            "Cannot tell whether the fleet's registry still has all pushed images of the snapshot's workloads. "
            f"Reason: {images.unchecked_reason.rstrip('.')}. After the restore, `fairlead status` reports the "
            "workloads that cannot pull their image."
        )
