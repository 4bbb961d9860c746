"""Lists what the spec in a restored database would remove from a running cluster.

That spec may be older than the last applied one, so an omission is not a request to delete anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Set
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import NodeRecovery, NodeRole
from fairlead_controller.plan.catalog import VERSIONED_COMPONENTS
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.versions import find_newest_patch, read_image_versions
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.object_targets import HelmTarget, NodeDrain


def list_removals(state: ClusterState, reported: Set[str], witnesses: Set[str]) -> tuple[str, ...]:
    """Return one line for each node, component, file or object that the restored spec would remove or overwrite.

    `reported` has the nodes whose assignments in `state` come from their agents.
    """
    nodes = (replace(node, recovery=NodeRecovery.NONE) if node.id in reported else node for node in state.fleet.nodes)
    adopted = replace(state, fleet=replace(state.fleet, nodes=tuple(nodes)))
    lines = [*_list_node_removals(adopted, reported)]
    for node_diff in compute_cluster_diff(adopted).staying:
        if node_diff.node.id in reported and not node_diff.is_new and not node_diff.has_new_role:
            lines += (*_list_component_removals(node_diff), *_list_downgrades(node_diff))
        is_staging = any(action.kind is ActionKind.STAGE_ETCD_DATA for action in node_diff.current.actions)
        if (
            node_diff.node.id in witnesses
            and (is_staging or node_diff.current.stopped)
            and not is_running(state.cluster)
        ):
            lines.append("abandon an etcd restore in progress (a newer backup continues it)")
        if node_diff.node.id in witnesses and node_diff.desired.objects:
            lines += _list_object_losses(node_diff)
    return tuple(dict.fromkeys(lines))


def _list_node_removals(state: ClusterState, reported: Set[str]) -> Iterator[str]:
    """Yield a line for each node that the restored spec would remove from the cluster or its control plane."""
    planned = {claim.node_id: claim.role for claim in place_nodes(state.cluster, state.fleet).claims}
    for claim in state.fleet.list_claims(state.cluster.name):
        node = state.fleet.get_node(claim.node_id)
        if node.leaves:
            continue
        if node.id not in planned and (node.id in reported or node.recovery):
            yield f"remove node {node.name}"
        elif claim.role is NodeRole.CONTROL_PLANE and planned.get(node.id) is not NodeRole.CONTROL_PLANE:
            yield f"remove the control plane role from {node.name}"


def _list_component_removals(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a line for each component or file that the restored spec would remove from a node."""
    yield from (f"remove component {task.component}" for task in node_diff.dropped_tasks)
    desired = {file.path for file in node_diff.desired.files}
    yield from (f"remove file {file.path}" for file in node_diff.current.files if file.path not in desired)


def list_running_versions(assignment: Assignment) -> dict[str, str]:
    """Return the versions of the programs in a node's images that can be patched."""
    return read_image_versions(map(strip_build_tag, list_required_images(assignment)))


def _list_downgrades(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a line for each program that was updated after the backup, and would lose its fixes."""
    desired = list_running_versions(node_diff.desired)
    for name, version in list_running_versions(node_diff.current).items():
        if name in desired and find_newest_patch(desired[name], [version]) != desired[name]:
            yield f"downgrade {name} from {version} to {desired[name]}"
    for task in node_diff.current.tasks:
        if task.component in VERSIONED_COMPONENTS and (replacement := node_diff.desired.find_task(task.component)):
            running = _get_kubernetes_version(task.image)
            planned = _get_kubernetes_version(replacement.image)
            if find_newest_patch(planned, [running]) != planned:
                yield f"downgrade Kubernetes from {running} to {planned}"


def _get_kubernetes_version(image: str) -> str:
    return strip_build_tag(image).rpartition(":v")[2]


def _list_object_losses(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a line for each object that would be removed, released or overwritten.

    Applying an older version of a user's object deletes the fields that were added since.
    """
    desired = {spec.name: spec.manifest for spec in node_diff.desired.objects}
    for spec in node_diff.current.objects:
        if spec.name not in desired and spec.path and not isinstance(spec.target, NodeDrain):
            is_kept = get_object_policy(spec).keep_on_removal or isinstance(spec.target, HelmTarget)
            verb = "stop managing" if is_kept else "remove"
            yield f"{verb} {spec.object_name}"
        elif get_object_policy(spec).owner and desired.get(spec.name) != spec.manifest:
            yield f"overwrite {spec.name}"
