"""Decides whether a failed update can be undone without a user, and which of its tags the fleet's registry deletes."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.operation import AutomaticUndo, Step
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.spec_images import list_revision_images
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact.data_loss import list_data_deletions
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.versions import describe_downgrade
from fairlead_wire.errors import Refused
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import format_version_options, parse_image
from fairlead_wire.protocol.task import TaskState


def list_changed_images(before: Cluster, updated: Cluster) -> dict[str, str]:
    """Return the tags of the images whose version or build an update has changed, by name."""
    old = list_revision_images(before)
    return {
        name: tag
        for name, tag in list_revision_images(updated).items()
        if tag != old.get(name) or updated.image_pins.get(tag) != before.image_pins.get(tag)
    }


def list_failed_images(steps: Iterable[Step]) -> set[str]:
    """Return the names of the images of the failed components and add-ons."""
    failed = {step.component for step in steps if step.state == TaskState.FAILED.word}
    return failed.union(*(ADDONS[name].images for name in failed & ADDONS.keys()))


def check_update_is_cause(
    undo: AutomaticUndo, before: Cluster, updated: Cluster, steps: Iterable[Step], generation: int
) -> None:
    """Raise `Refused` if the failure of an update's operation is not a reason to undo the update.

    A restored database can have a running update that has succeeded long ago. The loss of the controller's server can
    then fail that operation.
    """
    if updated.rolling:
        raise Refused(f"The {updated.rolling.kind} of cluster {updated.name} is not finished.")
    is_restored = generation != undo.generation
    if is_restored and list_failed_images(steps).isdisjoint(list_changed_images(before, updated)):
        raise Refused("The controller was restored from a backup, and none of the updated components has failed.")


def check_needs_no_consent(planned: ClusterState) -> None:
    """Raise `Refused` if the planned undo deletes data, or would start a program on the data of a newer version."""
    if deletions := list_data_deletions(planned):
        raise Refused(f"The undo deletes data: {join_names([deletion.name for deletion in deletions])}.")
    if downgrade := describe_downgrade(compute_cluster_diff(planned)):
        raise Refused(f"The undo would be {downgrade}.")


def list_tags_to_delete(
    undo: AutomaticUndo, before: Cluster, updated: Cluster, steps: Iterable[Step], others: Collection[Cluster]
) -> list[str]:
    """Return the full references of the tags that the next apply and new clusters must not use.

    `others` are the fleet's other clusters. The registry keeps the builds that any cluster's revisions pin.
    """
    if not undo.may_delete_tags:
        return []
    failed = list_failed_images(steps)
    used = {tag for cluster in (before, *others) for tag in list_revision_images(cluster).values()}
    tags = []
    for name, tag in list_changed_images(before, updated).items():
        is_imported = name in undo.imported_images
        if tag in used:
            is_deleted = is_imported and name in failed
        else:
            # An interrupted update has left such a patch. The patches that Fairlead pins come from its own bundle.
            is_unpinned = bool(format_version_options(parse_image(tag)[1], updated.spec.spec.kubernetes))
            is_deleted = is_imported or (is_unpinned and name in failed)
        if is_deleted:
            tags.append(normalize_reference(tag))
    return tags
