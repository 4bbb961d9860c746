"""Finds the image builds that `fairlead rollout undo` has reverted, from the history of a cluster's revisions.

Such a build is still the current build of its tag, which other clusters may need. It counts as reverted only if it was
rolled out by an update or another change of only images. The undo of a spec change is no evidence against a build.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise

from fairlead_controller.model.cluster_state import Cluster, ImagePins
from fairlead_controller.model.fleet_image import PlatformImages
from fairlead_controller.model.revision import RevisionSummary
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.desired.image_pins import ImageLookup, is_build_served
from fairlead_controller.plan.status.spec_changes import DEFAULTS, IMAGES, list_changed_paths
from fairlead_controller.store.port import Repositories, Store
from fairlead_wire.images.references import normalize_reference


async def read_held_pins(store: Store, cluster: Cluster, lookup: ImageLookup) -> ImagePins:
    """Return the pins that the next apply keeps, because the cluster has reverted the fleet's current builds."""
    rebuilt = {}
    for reference, pinned in cluster.image_pins.items():
        images = lookup(reference)
        is_rebuilt = images.keys() <= pinned.keys() and not _is_pinned(images, pinned)
        if is_rebuilt and is_build_served(reference, pinned, lookup):
            rebuilt[reference] = images
    if not rebuilt:
        return {}
    reverted = await store.read(lambda repositories: _list_reverted_tags(repositories, cluster, rebuilt))
    return {reference: cluster.image_pins[reference] for reference in reverted}


def list_recorded_tags(repositories: Repositories, cluster: str) -> set[str]:
    """Return the full references of the tags in all stored revisions of a cluster."""
    history = repositories.clusters.list_revisions(cluster)
    return {normalize_reference(reference) for revision in history for reference in revision.image_pins}


def list_updated_tags(repositories: Repositories, cluster: str) -> set[str]:
    """Return the full references of the tags that a cluster got from an update, and not from a spec change."""
    tags: set[str] = set()
    for revision, previous in pairwise(repositories.clusters.list_revisions(cluster)):
        added = revision.image_pins.keys() - previous.image_pins.keys()
        is_patch = get_minor_version(revision.kubernetes) == get_minor_version(previous.kubernetes)
        if added and is_patch and _is_update(repositories, cluster, revision.number):
            tags.update(map(normalize_reference, added))
    return tags


def _list_reverted_tags(
    repositories: Repositories, cluster: Cluster, rebuilt: Mapping[str, PlatformImages]
) -> list[str]:
    history = [item for item in repositories.clusters.list_revisions(cluster.name) if item.number <= cluster.revision]
    rollouts = {reference: _find_rollout(history, reference, images) for reference, images in rebuilt.items()}
    updates = {number for number in set(rollouts.values()) if number and _is_update(repositories, cluster.name, number)}
    return [reference for reference, number in rollouts.items() if number in updates]


def _find_rollout(history: Sequence[RevisionSummary], reference: str, images: PlatformImages) -> int:
    """Return the newest revision that has rolled out a build since its import, or 0. `history` is newest first."""
    imported_at = max(image.put_at for image in images.values())
    for revision, previous in pairwise(history):
        has_build = _is_pinned(images, revision.image_pins.get(reference, {}))
        if has_build == _is_pinned(images, previous.image_pins.get(reference, {})):
            continue
        # A minor upgrade or the restore of an older version's snapshot changes builds only as a side effect.
        changes_minor = get_minor_version(revision.kubernetes) != get_minor_version(previous.kubernetes)
        if changes_minor or revision.accepted_at < imported_at:
            return 0
        if has_build:
            return revision.number
    return 0


def _is_update(repositories: Repositories, name: str, number: int) -> bool:
    """Return whether a revision has changed only images and the Kubernetes version."""
    before = repositories.clusters.get(name, number - 1)
    after = repositories.clusters.get(name, number)
    if before is None or after is None or before.edition != after.edition:
        return False
    return set(list_changed_paths(before, after)) <= {IMAGES, DEFAULTS, "spec.kubernetes"}


def _is_pinned(images: PlatformImages, pinned: Mapping[str, str]) -> bool:
    return all(pinned.get(platform) == image.image_id for platform, image in images.items())
