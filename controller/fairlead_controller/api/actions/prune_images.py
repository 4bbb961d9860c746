"""Deletes superseded releases from the fleet's registry, on request and once a day."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from importlib.metadata import version

import structlog

from fairlead_controller.api.actions.used_images import UnknownImageUse, find_used_images, require_confirmed_fleet
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.fleet_state.reverted_builds import list_recorded_tags
from fairlead_controller.images.image_names import list_names_by_tag
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet_image import TaggedImages
from fairlead_controller.plan import catalog
from fairlead_controller.plan.rollout.superseded_images import (
    FAIRLEAD_REPOSITORIES,
    ImageUse,
    list_kubernetes_release_tags,
    select_expired,
)
from fairlead_controller.reconcile.pinned_images import list_kept_revisions, list_pinned_images
from fairlead_controller.store.port import Repositories
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.util.supervisor import delay_first_round

FIRST_PRUNE_SECONDS = 3600.0
PRUNE_INTERVAL_SECONDS = 86_400.0
_log = structlog.get_logger(__name__)


async def select_prunable(
    deps: ApiDependencies, select: Callable[[TaggedImages, ImageUse], TaggedImages]
) -> TaggedImages:
    """Return the selected tags that neither the fleet nor a workload needs. Raises `UnknownImageUse`."""
    inventory = deps.images.expected
    names = list_names_by_tag(inventory, select(inventory.tags, await deps.store.read(_read_image_use)))
    used = await find_used_images(deps, set().union(*names.values()))
    # A cluster can have changed during the search. One image in use also keeps the rest of its release.
    use = await deps.store.read(_read_image_use)
    retained = {*use.retained, *(tag for tag in names if not names[tag].isdisjoint(used))}
    selected = select(inventory.tags, replace(use, retained=retained))
    return {tag: images for tag, images in selected.items() if tag in names}


def _read_image_use(repositories: Repositories) -> ImageUse:
    """Return the images that the fleet runs or may return to. Raises `Refused` if the database may be outdated."""
    require_confirmed_fleet(repositories)
    current = {f"{repository}:{version('fairlead')}" for repository in FAIRLEAD_REPOSITORIES}
    current |= {catalog.REGISTRY_IMAGE, catalog.RESTIC_IMAGE}
    retained = set(map(strip_build_tag, list_pinned_images(repositories)))
    nodes = (node for node in repositories.nodes.all() if not node.revoked)
    retained |= {f"{catalog.AGENT_REPOSITORY}:{node.facts.agent_version}" for node in nodes}
    recorded: set[str] = set()
    for cluster in repositories.clusters.all():
        current |= _list_revision_tags(cluster)
        recorded |= list_recorded_tags(repositories, cluster.name)
        snapshots = [record for record in repositories.snapshots.all(cluster.name) if not record.is_deleted]
        for number in list_kept_revisions(cluster, snapshots):
            if revision := repositories.clusters.get(cluster.name, number):
                retained |= _list_revision_tags(revision)
        for release in filter(catalog.is_supported, {record.kubernetes_version for record in snapshots}):
            retained |= list_kubernetes_release_tags(catalog.get_kubernetes_release(release))
    # Expired tokens are deleted with the old history.
    token_times = [token.created_at for token in repositories.tokens.all() if token.pool and not token.revoked_at]
    return ImageUse(current, retained, recorded, token_times)


async def delete_tags(deps: ApiDependencies, tags: TaggedImages) -> tuple[TaggedImages, int]:
    """Delete superseded tags, and return those that were still unused, with the number of bytes freed."""
    freed_bytes = await deps.images.prune(tags) if tags else 0
    return {name: images for name, images in tags.items() if name not in deps.images.expected.tags}, freed_bytes


def describe_pruned(tags: TaggedImages) -> str:
    """Return the event message for deleted tags."""
    return f"Removed superseded images from the fleet's registry: {', '.join(tags)}."


async def prune_expired_images(deps: ApiDependencies) -> None:
    """Delete the releases that are provably superseded. Raises `FairleadError`."""
    now = deps.clock.now()
    try:
        expired = await select_prunable(deps, partial(select_expired, now=now))
    except UnknownImageUse as unknown:  # Other checks report the cause, which is not a failure of this task.
        _log.info("not deleting superseded images", reason=unknown.message, next_step=unknown.next_step)
        return
    deleted, _ = await delete_tags(deps, expired)
    if deleted:
        event = Event("image-removed", describe_pruned(deleted))
        await deps.store.write(lambda repositories: repositories.events.append(event, now))
        deps.feed.publish("events")


async def prune_images_forever(deps: ApiDependencies) -> None:
    """Delete superseded releases every day, until canceled."""
    await delay_first_round(FIRST_PRUNE_SECONDS)
    while True:
        await prune_expired_images(deps)
        await asyncio.sleep(PRUNE_INTERVAL_SECONDS)


def _list_revision_tags(revision: Cluster) -> set[str]:
    tags = set(map(normalize_reference, revision.image_pins))
    if catalog.is_supported(revision.spec.spec.kubernetes):
        tags |= list_kubernetes_release_tags(catalog.get_cluster_release(revision))
    return tags
