"""Lists the images that a change replaces on a cluster's nodes, with the reason for each."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from fairlead_controller.model.cluster_state import ClusterState, ImagePins
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.images.build_tags import add_build_tag, has_build_tag, strip_build_tag
from fairlead_wire.images.references import get_repository
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task_images import list_addon_images, list_task_images


class ImageChangeKind(StrEnum):
    """Why an image changes. The values are part of the API."""

    VERSION = "version"
    REBUILT = "rebuilt"
    PLATFORM_ADDED = "platform-added"
    PINNED = "pinned"
    UNPINNED = "unpinned"


_MESSAGES = {
    ImageChangeKind.VERSION: "different version",
    ImageChangeKind.REBUILT: "the fleet has a different build",
    ImageChangeKind.PLATFORM_ADDED: "the fleet has this build for another platform too",
    ImageChangeKind.PINNED: "switches to the fleet's build, which may differ from the image on the nodes",
    ImageChangeKind.UNPINNED: "the fleet is missing this image for a node's platform",
}


@dataclass(frozen=True)
class ImageChange:
    """The replacement of one image reference by another."""

    old: str
    new: str
    kind: ImageChangeKind

    @property
    def message(self) -> str:
        """The reason for the change, as a phrase."""
        return _MESSAGES[self.kind]


def list_image_changes(state: ClusterState) -> tuple[ImageChange, ...]:
    """Return each change of a component, pause or add-on image between the nodes' current and desired state."""
    pairs = {
        pair
        for node_diff in compute_cluster_diff(state).staying
        for pair in _pair_changed_images(node_diff.current, node_diff.desired)
    }
    return tuple(
        ImageChange(old, new, _classify_change(old, new, state.cluster.image_pins)) for old, new in sorted(pairs)
    )


def _pair_changed_images(current: Assignment, desired: Assignment) -> Iterator[tuple[str, str]]:
    """Yield the old and new reference of each image repository whose tag differs between two assignments."""
    before = _index_by_repository(current)
    for repository, new in _index_by_repository(desired).items():
        if (old := before.get(repository, new)) != new:
            yield old, new


def _index_by_repository(assignment: Assignment) -> dict[str, str]:
    task_images = (image for task in assignment.tasks for image in list_task_images(task))
    return {get_repository(image): image for image in (*task_images, *list_addon_images(assignment))}


def _classify_change(old: str, new: str, pins: ImagePins) -> ImageChangeKind:
    """Return why an image reference changes. `pins` are those of the new revision."""
    tag = strip_build_tag(new)
    if strip_build_tag(old) != tag:
        return ImageChangeKind.VERSION
    if not has_build_tag(old):
        return ImageChangeKind.PINNED
    if not has_build_tag(new):
        return ImageChangeKind.UNPINNED
    is_still_pinned = any(old == add_build_tag(tag, [image_id]) for image_id in pins[tag].values())
    return ImageChangeKind.PLATFORM_ADDED if is_still_pinned else ImageChangeKind.REBUILT
