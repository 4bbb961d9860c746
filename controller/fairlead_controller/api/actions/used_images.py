"""Decides whether anything can still start an image. Every path that deletes images from the registry asks here.

All nodes pull from one registry, so the search covers every cluster: its objects, and the manifests and charts of the
revisions that a rollback can apply. The search fails if any part of that view is missing or may be rolled back. A
restore can start while the agents search, so that condition is checked before and afterward.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence, Set

import structlog

from fairlead.agent.v1 import listing_pb2, session_pb2
from fairlead_controller.api.actions.control_planes import list_control_plane_nodes, run_on_control_plane
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.images.image_names import list_all_names, list_names
from fairlead_controller.images.tag_changes import apply_changes, plan_deletion
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.fleet_image import ImageDeletion, TaggedImages
from fairlead_controller.model.phased_operation import DISCARDING
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.reconcile.pinned_images import list_kept_revisions, list_pinned_images
from fairlead_controller.spec.named_images import find_named_images
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.workload_images import WorkloadImages
from fairlead_wire.reasons import Reason

SEARCH_TIMEOUT_SECONDS = 30.0
"""Applies to each control plane node."""
_PREFIX = "Cannot check which images are in use"
_log = structlog.get_logger(__name__)


class UnknownImageUse(Refused):
    """The images in use are unknown. `cause` names no cluster, node or namespace, so a tenant's member may see it."""

    def __init__(self, cause: str, details: str, next_step: str) -> None:
        super().__init__(f"{_PREFIX}: {details}. No image was deleted.", next_step, reason=Reason.IMAGE_USE_UNKNOWN)
        self.cause = cause

    def hide_details(self, next_step: str) -> Refused:
        """Log the details, and return the error for a tenant's member."""
        _log.warning("not deleting a tenant's images", reason=self.message, next_step=self.next_step)
        return Refused(f"{_PREFIX}: {self.cause}. No image was changed.", next_step, reason=Reason.IMAGE_USE_UNKNOWN)


async def find_used_images(deps: ApiDependencies, names: Set[str]) -> dict[str, str]:
    """Return those of these image names that anything can start, each with one of its users.

    Only fleet admins may see the users. Raises `UnknownImageUse`.
    """
    if not names:
        return {}
    clusters = await deps.store.read(_read_confirmed_clusters)
    claimed = {claim.cluster for claim in await deps.store.read(lambda repositories: repositories.claims.all())}
    searches = (_search_cluster(deps, cluster.name, names) for cluster in clusters if cluster.name in claimed)
    users: dict[str, str] = {}
    for result in await asyncio.gather(*searches, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        users |= result
    revisions = await deps.store.read(_read_revisions)
    return await asyncio.to_thread(find_named_images, revisions, names) | users


async def find_deletion_users(deps: ApiDependencies, deletion: ImageDeletion) -> dict[str, str]:
    """Return the names that a deletion would break, each with a user. Raises `Missing` or `Refused`."""
    before = deps.images.expected
    after = apply_changes(before, plan_deletion(before, deletion, frozenset()))
    names = list_all_names(before) - list_all_names(after)
    if deletion.platform:  # The tag stays, but its pods can run on that platform.
        names.add(deletion.reference)
    return await find_used_images(deps, names)


async def require_unused_image(deps: ApiDependencies, deletion: ImageDeletion) -> None:
    """Raise `Refused` if a fleet admin's deletion without `force` may break a workload. Also raises `Missing`.

    Components and add-ons run pinned builds, which stay. Their tags can therefore be deleted while a cluster is down.
    """
    if deletion.force or deletion.reference in map(strip_build_tag, await deps.store.read(list_pinned_images)):
        return
    force_hint = "To delete the image anyway, add --force."
    try:
        users = await find_deletion_users(deps, deletion)
    except UnknownImageUse as unknown:
        raise Refused(unknown.message, f"{unknown.next_step} {force_hint}", reason=Reason.IMAGE_USE_UNKNOWN) from None
    if users:
        raise Refused(
            f"Cannot delete {deletion.reference}: {min(users.values())} can still start the image.",
            f"Change or delete that object first. {force_hint}",
            reason=Reason.IMAGE_PINNED,
        )


async def select_unused_builds(deps: ApiDependencies, builds: TaggedImages) -> set[str]:
    """Return the superseded builds that nothing can start. The result is empty if that is unknown."""
    try:
        used = await find_used_images(deps, list_names(builds))
    except UnknownImageUse as unknown:
        _log.info("not deleting superseded builds", reason=unknown.message, next_step=unknown.next_step)
        return set()
    return {name for name, images in builds.items() if list_names({name: images}).isdisjoint(used)}


def require_confirmed_fleet(repositories: Repositories) -> None:
    """Raise `UnknownImageUse` if the database may be missing clusters, revisions or nodes."""
    fleet = repositories.fleets.get()
    if fleet and fleet.restored_at:
        cause = "the controller was restored, and the restore is not confirmed"
        raise UnknownImageUse(cause, cause, "Review `fairlead fleet show`, and run `fairlead fleet confirm`.")


def _read_confirmed_clusters(repositories: Repositories) -> Sequence[Cluster]:
    """Return the clusters that are not being deleted. Raises `UnknownImageUse` while a restore can be undone."""
    require_confirmed_fleet(repositories)
    clusters = [cluster for cluster in repositories.clusters.all() if cluster.phase is ClusterPhase.ACTIVE]
    for cluster in clusters:
        if cluster.phased is not None and cluster.phased.phase != DISCARDING:
            raise UnknownImageUse(
                "an etcd restore or recovery is not confirmed",
                f"the {cluster.phased.noun} of cluster {cluster.name} is not confirmed",
                f"When the {cluster.phased.noun} has finished, run `fairlead rollout confirm {cluster.name}`.",
            )
    return clusters


def _read_revisions(repositories: Repositories) -> list[Cluster]:
    """Return the revisions that run, or that a rollback can apply, oldest first. Raises `UnknownImageUse`."""
    revisions = (
        repositories.clusters.get(cluster.name, number)
        for cluster in _read_confirmed_clusters(repositories)
        for number in sorted(list_kept_revisions(cluster, ()))
    )
    return [revision for revision in revisions if revision is not None]


async def _search_cluster(deps: ApiDependencies, cluster: str, names: Set[str]) -> dict[str, str]:
    """Return the names that a cluster's objects use, each with one object. Raises `UnknownImageUse`."""
    instruction = session_pb2.Instruction(find_workload_images=listing_pb2.FindWorkloadImages(names=sorted(names)))
    try:
        nodes = await list_control_plane_nodes(deps, cluster, APISERVER)
        is_outdated = bool(nodes) and all(Capability.WORKLOAD_IMAGES not in node.facts.capabilities for node in nodes)
        if is_outdated:
            raise UnknownImageUse(
                "the agents of a cluster are too old",
                f"the control plane agents of cluster {cluster} are too old",
                "Run `fairlead agents upgrade`.",
            )
        _, result = await run_on_control_plane(deps, cluster, APISERVER, instruction, SEARCH_TIMEOUT_SECONDS)
    except UnknownImageUse:
        raise
    except FairleadError as error:
        raise _build_unreadable_error(cluster, error.message) from None
    found = from_message(result.workload_images, WorkloadImages)
    if not found.is_complete:
        raise _build_unreadable_error(cluster, found.failure)
    return {image.name: f"{image.user} in cluster {cluster}" for image in found.images}


def _build_unreadable_error(cluster: str, failure: str) -> UnknownImageUse:
    return UnknownImageUse(
        "the workloads of a cluster cannot be listed",
        f"the workloads of cluster {cluster} cannot be listed ({failure.rstrip('.')})",
        f"Run `fairlead why {cluster}`, and try again when the cluster is ready.",
    )
