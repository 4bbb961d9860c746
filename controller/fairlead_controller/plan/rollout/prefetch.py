"""Delays replacements on each node until it has all images for its new containers.

A release whose images are unavailable therefore replaces nothing. Nodes later in the rollout pull while they wait.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_state import ClusterState, NodeImages
from fairlead_controller.plan.memo import cache_per_instance, with_pauses
from fairlead_controller.plan.rollout.node_diff import ClusterDiff, NodeDiff, compute_cluster_diff
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.task_images import list_task_images


@cache_per_instance
def list_images_to_prefetch(state: ClusterState) -> Mapping[str, tuple[str, ...]]:
    """Return the full references of the new images that each reachable node needs, control plane nodes first."""
    reachable = (
        node_diff
        for node_diff in with_pauses(compute_cluster_diff(state).staying)
        if node_diff.node.id in state.fleet.reachable
    )
    return {node_diff.node.id: new for node_diff in reachable if (new := _list_new_images(node_diff))}


def describe_image_waits(state: ClusterState, cluster_diff: ClusterDiff) -> Mapping[str, str]:
    """Return a wait message for each node that is still missing images, by node ID."""
    if state.images is None:  # images are not prefetched
        return {}
    remedy = advise_on_failed_pull(state)
    messages = (
        (node_diff, _describe_missing_images(node_diff, state.images.get(node_diff.node.id, NodeImages()), remedy))
        for node_diff in with_pauses(cluster_diff.staying)
        if not node_diff.is_converged
    )
    return {node_diff.node.id: message for node_diff, message in messages if message}


def describe_prefetch_failures(state: ClusterState) -> Iterator[str]:
    """Yield an error message for each node that cannot pull an image that it needs now."""
    statuses = state.images or {}
    for node_id, images in list_images_to_prefetch(state).items():
        if (status := statuses.get(node_id)) and status.failed in images:
            yield (
                f"{state.fleet.get_node(node_id).name} cannot pull image {status.failed}, so its components were not "
                f"replaced: {status.error}"
            )


def advise_on_failed_pull(state: ClusterState) -> str:
    """Return how to retry a pull. After a restore, the user's file can still have the version that was reverted."""
    version = state.cluster.spec.spec.kubernetes
    return f"Fix the cause, then run `fairlead apply` with `kubernetes: {version}` in the spec"


def _describe_missing_images(node_diff: NodeDiff, status: NodeImages, remedy: str) -> str:
    """Return the wait message for a node that is still missing images, or an empty string."""
    missing = [image for image in _list_new_images(node_diff) if image not in status.available]
    if status.failed in missing:
        reason = status.error.rstrip(".")
        return f"blocked: {node_diff.node.name} cannot pull image {status.failed}: {reason}. {remedy}"
    if not missing:
        return ""
    others = f" and {len(missing) - 1} more" if len(missing) > 1 else ""
    reason = f" (retrying after error: {status.error.rstrip('.')})" if status.error else ""
    return f"waiting for {node_diff.node.name} to pull {missing[0]}{others}{reason}"


def _list_new_images(node_diff: NodeDiff) -> tuple[str, ...]:
    """Return the full references of the images that a node's replacements and new add-ons introduce."""
    if node_diff.is_converged:
        return ()
    addon_references = tuple(map(normalize_reference, node_diff.new_addon_images))
    tasks = (*node_diff.replacement_tasks, *filter(None, [node_diff.new_runtime_task]))
    if not tasks:
        return addon_references
    current_images = set(_iter_task_images(node_diff.current.tasks))
    return (
        *(image for image in dict.fromkeys(_iter_task_images(tasks)) if image not in current_images),
        *addon_references,
    )


def _iter_task_images(tasks: tuple[TaskSpec, ...]) -> Iterator[str]:
    return (normalize_reference(image) for task in tasks for image in list_task_images(task))
