"""Finds the persistent data that a change to a cluster's objects deletes, directly or by cascade."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.plan.k8s_objects import Document, is_custom
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_controller.plan.rollout.pruning import find_cascading_parent, list_cascading_objects
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.kubernetes.helm_releases import get_helm_release
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.kubernetes.prune_rules import (
    PRUNE,
    REMOVED_FROM_MANIFESTS,
    allows_data_deletion,
    deletes_claims,
    describe_data,
)
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import HelmTarget

_POD_SPECS = (("spec",), ("spec", "template", "spec"), ("spec", "jobTemplate", "spec", "template", "spec"))


@dataclass(frozen=True)
class DataDeletion:
    """A loss of data that deleting or changing the object `name` causes."""

    name: str
    description: str


def list_data_deletions(state: ClusterState) -> list[DataDeletion]:
    """Return the persistent data that a planned change deletes by pruning objects or scaling down StatefulSets.

    Each appears once, although every control plane node performs it.
    """
    return list(
        dict.fromkeys(
            deletion
            for node_diff in compute_cluster_diff(state).staying
            for deletion in _list_deletions_on_node(node_diff)
        )
    )


def list_pruned_objects(state: ClusterState) -> list[Impact]:
    """Return one warning about the objects that a planned change deletes because they left the user's manifests."""
    names: dict[str, None] = {}
    for node_diff in compute_cluster_diff(state).staying:
        requested = {removal.key for removal in node_diff.current.removals}
        for removal in node_diff.reconfigured_assignment.removals:
            if removal.reason == REMOVED_FROM_MANIFESTS and removal.key not in requested:
                names[removal.name] = None
    message = f"Objects that were removed from the manifests are deleted: {', '.join(names)}."
    return [Impact(ImpactKind.OBJECT_DELETED, f"cluster/{state.cluster.name}", message)] if names else []


def find_unsafe_deletions(state: ClusterState) -> list[Problem]:
    """Return a problem for each prune or scale-down that would delete objects or PVCs that must be kept."""
    messages = (
        message
        for node_diff in compute_cluster_diff(state).staying
        for message in _find_unsafe_deletions_on_node(node_diff)
    )
    return [Problem("spec.manifests", message) for message in dict.fromkeys(messages)]


def _list_deletions_on_node(node_diff: NodeDiff) -> Iterator[DataDeletion]:
    """Yield the data deletions that one control plane node's prunes and StatefulSet scale-downs cause."""
    for spec in node_diff.objects_to_prune:
        if get_object_policy(spec).owner == MANIFESTS and (data := _describe_cascade(json.loads(spec.manifest))):
            yield DataDeletion(spec.name, f"is deleted together with {data}")
    containers = list_cascading_objects(node_diff.objects_to_prune)
    remaining = {spec.name for spec in (*node_diff.desired.objects, *node_diff.objects_to_prune)}
    for spec in node_diff.current.objects:
        if spec.name not in remaining and (container := find_cascading_parent(spec, containers)):
            yield DataDeletion(spec.name, f"is deleted together with {container}")
    for spec, claims in _list_scale_downs(node_diff):
        yield DataDeletion(spec.name, f"is scaled down, which deletes {claims} (whenScaled: Delete)")


def _find_unsafe_deletions_on_node(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a message for each unsafe prune or StatefulSet scale-down that one control plane node would perform."""
    containers = list_cascading_objects(node_diff.objects_to_prune)
    for spec in node_diff.desired.objects:
        is_uninstalled = isinstance(spec.target, HelmTarget) and get_helm_release(spec).is_removal
        if containers and not is_uninstalled and (container := find_cascading_parent(spec, containers)):
            yield (
                f"{spec.name} would be deleted together with {container} (remove it from the manifests too, or "
                f"keep {container})"
            )
    yield from _find_kept_objects_at_risk(node_diff, containers)
    for spec, claims in _list_scale_downs(node_diff):
        if not allows_data_deletion(json.loads(spec.manifest)):
            yield (
                f"scaling down {spec.name} would delete {claims} (set whenScaled to Retain, or allow the deletion "
                f'with the annotation {PRUNE}: "true")'
            )


def _find_kept_objects_at_risk(node_diff: NodeDiff, containers: Sequence[ObjectSpec]) -> Iterator[str]:
    """Yield a message for each manifest object that must be kept, but would be deleted with an add-on's object."""
    addon_containers = [container for container in containers if get_object_policy(container).owner != MANIFESTS]
    if not addon_containers:
        return
    for spec in node_diff.current.objects:
        policy = get_object_policy(spec)
        must_be_kept = policy.owner == MANIFESTS and policy.keep_on_removal
        if must_be_kept and (container := find_cascading_parent(spec, addon_containers)):
            yield (
                f"{spec.name} would be deleted together with {container} (keep the add-on enabled, or delete the "
                "object first)"
            )


def _describe_cascade(document: Document) -> str:
    """Describe the data that is deleted together with an object, or return ""."""
    if data := describe_data(document):
        return data
    volumes = (volume for path in _POD_SPECS for volume in get_list(document, *path, "volumes"))
    if any(get_field(volume, "ephemeral") for volume in volumes):
        return "the PersistentVolumeClaims of its ephemeral volumes"
    # Without "true", the agent keeps a custom resource that owns PVCs.
    return "any PersistentVolumeClaims that it owns" if is_custom(document) and allows_data_deletion(document) else ""


def _list_scale_downs(node_diff: NodeDiff) -> Iterator[tuple[ObjectSpec, str]]:
    """Yield each StatefulSet that loses replicas together with their PVCs, and a description of those PVCs."""
    current: Mapping[str, ObjectSpec] = {spec.name: spec for spec in node_diff.current.objects}
    for spec in node_diff.desired.objects:
        if not spec.name.startswith("statefulset") or spec.name not in current:
            continue
        before = json.loads(current[spec.name].manifest)
        after = json.loads(spec.manifest)
        old = _get_ordinals(before)
        new = _get_ordinals(after)
        lost = len(old) - len(range(max(old.start, new.start), min(old.stop, new.stop)))
        if lost and deletes_claims(after, "whenScaled"):
            yield spec, f"the PersistentVolumeClaims of {lost} of its {len(old)} replicas"


def _get_ordinals(stateful_set: Document) -> range:
    """Return the range of pod ordinals of a StatefulSet."""
    start = get_field(stateful_set, "spec", "ordinals", "start")
    replicas = get_field(stateful_set, "spec", "replicas")
    start = start if isinstance(start, int) and 0 <= start < 2**31 else 0
    return range(start, start + (replicas if isinstance(replicas, int) and replicas < 2**31 else 1))
