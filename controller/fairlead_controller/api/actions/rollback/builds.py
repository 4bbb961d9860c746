"""Finds the image builds that an earlier revision pins and that the fleet's registry no longer has."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.ports import FleetImages
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.reasons import Reason


def list_missing_builds(state: ClusterState, images: FleetImages) -> tuple[str, ...]:
    """Return the builds that a node would have to pull for the state's revision, and that the registry is missing."""
    if not images.registry:
        return ()
    missing = {
        image
        for node in compute_cluster_diff(state).staying
        for image in {*list_required_images(node.desired)} - {*list_required_images(node.current)}
        if has_build_tag(image) and not images.get_platform_images(image)
    }
    return tuple(sorted(missing))


def check_builds_exist(state: ClusterState, images: FleetImages, revision: int) -> None:
    """Raise `Refused` if the fleet's registry is missing a build that the copy of `revision` needs."""
    if missing := list_missing_builds(state, images):
        name = state.cluster.name
        raise Refused(
            f"Revision {revision} of cluster {name} uses image builds that the fleet's registry no longer has. Nothing "
            "was changed.",
            "Run `fairlead bundle import FILE` with the bundle that has these builds. To use the current builds "
            f"instead, print the spec with `fairlead rollout history {name} --revision {revision}` and apply it.",
            [Problem(image, "is not in the fleet's registry") for image in missing],
            Reason.IMAGE_NOT_FOUND,
        )
