"""Lists the image builds that clusters depend on, which the fleet's registry must keep."""

from __future__ import annotations

from fairlead_controller.plan.desired.image_pins import iter_pinned_builds
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.store.port import Repositories
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.images.references import normalize_reference


def list_pinned_images(repositories: Repositories) -> frozenset[str]:
    """Return the full references of the builds that a cluster's newest revision pins or that a node is still assigned.

    The two differ while a rollout is running, is paused or has failed.
    """
    pinned = (build for cluster in repositories.clusters.all() for build in iter_pinned_builds(cluster.image_pins))
    assignments = (repositories.assignments.get(claim.node_id) for claim in repositories.claims.all())
    assigned = (image for assignment in assignments for image in list_required_images(assignment))
    return frozenset(map(normalize_reference, filter(has_build_tag, {*pinned, *assigned})))
