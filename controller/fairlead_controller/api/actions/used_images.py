"""Decides whether anything can still start an image. Retention and `fairlead images rm` use this decision.

All nodes pull from one registry, so the search covers every cluster: its objects, and the manifests and charts of the
revisions that a rollback can apply. Retention deletes nothing if any part of that view is missing or may be rolled
back. A restore can start while the agents search, so that condition is checked before and afterward.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Set
from dataclasses import dataclass, field

import structlog

from fairlead.agent.v1 import listing_pb2, session_pb2
from fairlead_controller.api.actions.control_planes import list_control_plane_nodes, run_on_control_plane
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.images.image_names import list_all_names, list_names
from fairlead_controller.images.tag_changes import apply_changes, plan_deletion
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.fleet_image import ImageDeletion, ImageInventory, TaggedImages
from fairlead_controller.model.phased_operation import DISCARDING
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.reconcile.pinned_images import list_kept_revisions
from fairlead_controller.spec.named_images import find_named_images
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.images.tenant_names import format_tenant_prefix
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
        self.details = details

    def hide_details(self, next_step: str) -> Refused:
        """Log the details, and return the error for a tenant's member."""
        _log.warning("not deleting a tenant's images", reason=self.message, next_step=self.next_step)
        return Refused(f"{_PREFIX}: {self.cause}. No image was changed.", next_step, reason=Reason.IMAGE_USE_UNKNOWN)


@dataclass(frozen=True)
class ImageSearch:
    """`users` has one user of each image name in use. `failures` has the clusters that may have more, by name."""

    users: Mapping[str, str] = field(default_factory=dict)
    failures: Mapping[str, UnknownImageUse] = field(default_factory=dict)

    def get_used_names(self) -> Set[str]:
        """Return the image names that anything can start. Raises `UnknownImageUse` if the search is incomplete."""
        if self.failures:
            raise self.failures[min(self.failures)]
        return self.users.keys()


async def search_images(deps: ApiDependencies, names: Set[str], timeout_seconds: float | None = None) -> ImageSearch:
    """Search every cluster for the users of these image names. Only fleet admins may see the result.

    `timeout_seconds` limits the wait for the agents. Raises `UnknownImageUse` after a restore of the controller.
    """
    if not names:
        return ImageSearch()
    users: dict[str, str] = {}
    failures: dict[str, UnknownImageUse] = {}

    async def search(cluster: Cluster) -> None:
        try:
            async with asyncio.timeout(timeout_seconds):
                users.update(await _search_cluster(deps, cluster, names))
        except TimeoutError:
            failures[cluster.name] = _build_unreadable_error(cluster.name, "the search timed out")
        except UnknownImageUse as unknown:
            failures[cluster.name] = unknown

    clusters = await deps.store.read(_read_clusters)
    failures |= _find_unconfirmed_restores(clusters)
    await asyncio.gather(*(search(cluster) for cluster in clusters if cluster.name not in failures))
    clusters, revisions = await deps.store.read(_read_clusters_and_revisions)
    named = await asyncio.to_thread(find_named_images, revisions, names)
    return ImageSearch(named | users, failures | _find_unconfirmed_restores(clusters))


async def find_used_images(deps: ApiDependencies, names: Set[str]) -> Set[str]:
    """Return those of these image names that anything can start. Raises `UnknownImageUse`."""
    return (await search_images(deps, names)).get_used_names()


def list_deleted_names(before: ImageInventory, deletion: ImageDeletion) -> set[str]:
    """Return the image names that a deletion would break. Raises `Missing` or `Refused`."""
    after = apply_changes(before, plan_deletion(before, deletion, frozenset()))
    names = list_all_names(before) - list_all_names(after)
    if deletion.platform:  # The tag stays, but its pods can run on that platform.
        names.add(deletion.reference)
    return names


async def list_deletion_warnings(deps: ApiDependencies, names: Set[str], timeout_seconds: float) -> list[str]:
    """Return a fleet admin's warnings about the workloads that may need these deleted image names."""
    try:
        search = await search_images(deps, names, timeout_seconds)
    except UnknownImageUse as unknown:
        return [f"{_PREFIX}: {unknown.details}."]
    warnings = [
        f"The deleted image {name} is used by {user}. Push the image again, or new pods may not start."
        for name, user in sorted(search.users.items())
    ]
    return warnings + [f"{_PREFIX}: {failure.details}." for _, failure in sorted(search.failures.items())]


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


def _read_clusters(repositories: Repositories) -> list[Cluster]:
    """Return the clusters that are not being deleted. Raises `UnknownImageUse`."""
    require_confirmed_fleet(repositories)
    return [cluster for cluster in repositories.clusters.all() if cluster.phase is ClusterPhase.ACTIVE]


def _find_unconfirmed_restores(clusters: list[Cluster]) -> dict[str, UnknownImageUse]:
    """Return an error for each cluster whose restore or recovery can be undone."""
    return {
        cluster.name: UnknownImageUse(
            "an etcd restore or recovery is not confirmed",
            f"the {cluster.phased.noun} of cluster {cluster.name} is not confirmed",
            f"When the {cluster.phased.noun} has finished, run `fairlead rollout confirm {cluster.name}`.",
        )
        for cluster in clusters
        if cluster.phased is not None and cluster.phased.phase != DISCARDING
    }


def _read_clusters_and_revisions(repositories: Repositories) -> tuple[list[Cluster], list[Cluster]]:
    """Also return the revisions that run, or that a rollback can apply, oldest first. Raises `UnknownImageUse`."""
    clusters = _read_clusters(repositories)
    revisions = (
        repositories.clusters.get(cluster.name, number)
        for cluster in clusters
        for number in sorted(list_kept_revisions(cluster, ()))
    )
    return clusters, [revision for revision in revisions if revision is not None]


async def _search_cluster(deps: ApiDependencies, cluster: Cluster, names: Set[str]) -> dict[str, str]:
    """Return the names that a cluster's objects use, each with one object. Raises `UnknownImageUse`."""
    request = listing_pb2.FindWorkloadImages(names=sorted(names), tenant_namespaces=_list_tenant_namespaces(cluster))
    instruction = session_pb2.Instruction(find_workload_images=request)
    try:
        state = await deps.reconciler.read_state(cluster)
        if not state.fleet.list_claims(cluster.name):  # A cluster without nodes has no objects.
            return {}
        nodes = await list_control_plane_nodes(deps, cluster.name, APISERVER)
        is_outdated = bool(nodes) and all(Capability.WORKLOAD_IMAGES not in node.facts.capabilities for node in nodes)
        if is_outdated:
            raise UnknownImageUse(
                "the agents of a cluster are too old",
                f"the control plane agents of cluster {cluster.name} are too old",
                "Run `fairlead fleet agents upgrade`.",
            )
        _, result = await run_on_control_plane(deps, cluster.name, APISERVER, instruction, SEARCH_TIMEOUT_SECONDS)
    except UnknownImageUse:
        raise
    except FairleadError as error:
        raise _build_unreadable_error(cluster.name, error.message) from None
    found = from_message(result.workload_images, WorkloadImages)
    if not found.is_complete:
        raise _build_unreadable_error(cluster.name, found.failure)
    return {image.name: f"{image.user} in cluster {cluster.name}" for image in found.images}


def _list_tenant_namespaces(cluster: Cluster) -> list[listing_pb2.TenantNamespace]:
    """Return the namespaces in which the admission policy refuses other tenants' images."""
    owners = cluster.spec.spec.tenant_namespaces if cluster.edition >= Edition.TENANT_MEMBERS else {}
    return [
        listing_pb2.TenantNamespace(name=namespace, image_prefix=format_tenant_prefix(cluster.name, tenant))
        for namespace, tenant in owners.items()
    ]


def _build_unreadable_error(cluster: str, failure: str) -> UnknownImageUse:
    return UnknownImageUse(
        "the workloads of a cluster cannot be listed",
        f"the workloads of cluster {cluster} cannot be listed ({failure.rstrip('.')})",
        f"Run `fairlead why {cluster}`, and try again when the cluster is ready.",
    )
