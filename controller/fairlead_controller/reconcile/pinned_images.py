"""Lists the image builds that clusters depend on, which the fleet's registry must keep."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.desired.image_pins import iter_pinned_builds
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.store.port import Repositories
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.references import normalize_reference

KEPT_REVISIONS = 5
"""The number of each cluster's newest revisions whose builds are kept, so that `fairlead rollout undo` works."""


def list_pinned_images(repositories: Repositories) -> frozenset[str]:
    """Return the full references of the builds that nodes are assigned, or that clusters need for a rollback."""
    revisions = (
        repositories.clusters.get(cluster.name, number)
        for cluster in repositories.clusters.all()
        for number in list_kept_revisions(cluster, repositories.snapshots.all(cluster.name))
    )
    pinned = (build for revision in revisions if revision for build in iter_pinned_builds(revision.image_pins))
    assignments = repositories.assignments.get_many(claim.node_id for claim in repositories.claims.all()).values()
    assigned = (image for assignment in assignments for image in list_required_images(assignment))
    upgrade = repositories.agent_upgrades.get()
    agents = [build.reference for build in upgrade.builds.values()] if upgrade and upgrade.is_running else []
    return frozenset(map(normalize_reference, filter(has_build_tag, {*agents, *pinned, *assigned})))


def list_kept_revisions(cluster: Cluster, snapshots: Iterable[SnapshotRecord]) -> set[int]:
    """Return the numbers of the revisions that a rollback or a restore can return to.

    These are the newest revisions, the one from before an unfinished upgrade or restore, and those of the snapshots of
    another minor version.
    """
    minor = get_minor_version(cluster.spec.spec.kubernetes)
    change = cluster.phased.version_change if cluster.phased else None
    numbers = {
        *range(cluster.revision, cluster.revision - KEPT_REVISIONS, -1),
        cluster.rolling.upgrade.previous_revision if cluster.rolling else 0,
        *((change.previous_revision, change.data.revision) if change else ()),
        *(
            record.spec_revision
            for record in snapshots
            if not record.is_deleted and get_minor_version(record.kubernetes_version) != minor
        ),
    }
    return {number for number in numbers if number > 0}
