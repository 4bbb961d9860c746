"""Describes the images, arguments and files that a move changes, one line per change. No I/O.

Lines start with "+" (added), "-" (removed) or "~" (changed). A line without a sign gives a reason. The CLI may hide
only "+" and "~" lines in a long plan. File contents are never shown, because some are secret.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.edition import Edition, list_edition_changes
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.plan.desired.helm_releases import list_former_paths
from fairlead_controller.plan.desired.key_rotation import STAMP_VARIABLE
from fairlead_controller.plan.rollout.pruning import (
    explain_why_kept,
    find_cascading_parent,
    is_job_replaced,
    list_cascading_objects,
)
from fairlead_controller.plan.status.spec_changes import hide_secret_argument
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec
from fairlead_wire.protocol.task import TaskSpec

EMPTY_ASSIGNMENT = Assignment()


def describe_move(
    move: Move, state: ClusterState, desired: Mapping[str, Assignment], since: Edition | None = None
) -> tuple[str, ...]:
    """Return the detail lines that a plan shows for one change on a node, such as a new image or argument.

    The changes from the edition `since` come first, then the planner's details, then the differences between the
    node's current and desired assignments.
    """
    current = state.assignments.get(move.node_id, EMPTY_ASSIGNMENT)
    target = desired.get(move.node_id, EMPTY_ASSIGNMENT)
    if move.action is MoveAction.CONFIGURE and current.objects:  # Helm takes these objects over.
        moved = list_former_paths(state.cluster)
        current = replace(current, objects=tuple(spec for spec in current.objects if spec.path not in moved))
    details: list[str] = []
    if move.action is MoveAction.REPLACE and since is not None:
        details += list_edition_changes(move.component, since, state.cluster.edition)
    details += move.details
    details += [line for line in _diff_assignments(move, current, target) if line not in details]
    return tuple(details)


def _diff_assignments(move: Move, current: Assignment, target: Assignment) -> Iterator[str]:
    """Yield a line for each difference between a node's current and desired state that one planned change covers."""
    if move.action is MoveAction.CONFIGURE:
        if target is not EMPTY_ASSIGNMENT:  # a leaving node gets only the change that the planner describes
            yield from _diff_configuration(current, target)
        return
    old = current.find_task(move.component)
    new = target.find_task(move.component)
    if move.action is MoveAction.PLACE and new is not None:
        yield f"+ image {new.image}"
    elif move.action is MoveAction.REPLACE and old is not None and new is not None:
        yield from _diff_task(old, new)


def _diff_task(old: TaskSpec, new: TaskSpec) -> Iterator[str]:
    """Yield a line for each difference between two versions of a component's container spec."""
    if old.image != new.image:
        yield f"~ image {old.image} → {new.image}"
    yield from map(hide_secret_argument, _diff_list("argument", old.args, new.args))
    yield from _diff_list("variable", _list_variables(old), _list_variables(new))
    if any(variable.name == STAMP_VARIABLE for variable in set(old.env) ^ set(new.env)):
        yield "restart to load the rotated CAs or keys"
    yield from _diff_list("mount", (mount.target for mount in old.mounts), (mount.target for mount in new.mounts))
    old_digests = {item.path: item.digest for item in old.inputs}
    for item in new.inputs:
        if item.digest and old_digests.get(item.path, item.digest) != item.digest:
            yield f"~ file {item.path}"
    for name in ("entrypoint", "privileged", "probe", "limits", "footprint"):
        if getattr(old, name) != getattr(new, name):
            yield f"~ {name}"


def _diff_configuration(current: Assignment, target: Assignment) -> Iterator[str]:
    """Yield a line for each file, certificate, object or connectivity check that differs between two assignments.

    Files and certificates that are no longer needed are not listed, because they stay on the server until it leaves the
    cluster.
    """
    before = _index_by_label(current)
    after = _index_by_label(target)
    retained_prefixes = ("file ", "certificate ")
    dropped = {
        name: entry for name, entry in before.items() if name not in after and not name.startswith(retained_prefixes)
    }
    yield from _describe_dropped(dropped, current, target)
    yield from _describe_new_and_changed(before, after)


def _describe_dropped(dropped: Mapping[str, object], current: Assignment, target: Assignment) -> Iterator[str]:
    """Yield what happens to each entry that only the current assignment has. `dropped` has them by label."""
    remaining = {spec.name for spec in target.objects}
    obsolete = (
        spec for spec in current.objects if spec.name not in remaining and not get_object_policy(spec).keep_on_removal
    )
    containers = list_cascading_objects(obsolete)
    policies = {
        name for name, entry in dropped.items() if isinstance(entry, ObjectSpec) and _is_kept_policy_of_addon(entry)
    }
    if policies:
        yield f"{len(policies)} admission policies and bindings are kept in the cluster but no longer managed"
    for name, entry in dropped.items():
        if name in policies:
            continue
        if not isinstance(entry, ObjectSpec) or not get_object_policy(entry).owner:
            yield f"- {name}"
        else:
            yield from _describe_dropped_object(name, entry, containers, remaining)


def _describe_dropped_object(
    label: str, spec: ObjectSpec, containers: Iterable[ObjectSpec], remaining: Collection[str]
) -> Iterator[str]:
    """Yield a line if a dropped object is kept, or is deleted against its policy. The planner reports other removals.

    `containers` are the Namespaces and CRDs that are deleted, and `remaining` has the names of the desired objects.
    """
    should_keep = get_object_policy(spec).keep_on_removal
    if container := find_cascading_parent(spec, containers):
        if should_keep:
            yield f"- remove {spec.name} (because deleting {container} also deletes this object)"
    elif reason := explain_why_kept(spec, remaining):
        yield f"{label} is kept in the cluster but no longer managed: {reason}"
    elif should_keep:
        yield f"{label} is kept in the cluster but no longer managed"


def _is_kept_policy_of_addon(spec: ObjectSpec) -> bool:
    marks = get_object_policy(spec)
    return marks.keep_on_removal and marks.owner not in ("", MANIFESTS) and "admissionpolicy" in spec.name.split("/")[0]


def _describe_new_and_changed(before: Mapping[str, object], after: Mapping[str, object]) -> Iterator[str]:
    """Yield a line for each Job that runs again, then for each added entry, and then for each changed entry."""
    for name, entry in after.items():
        old = before.get(name)
        if isinstance(entry, ObjectSpec) and isinstance(old, ObjectSpec) and is_job_replaced(old, entry):
            yield f"- remove {entry.name} (the Job's spec changed, so the Job is recreated and runs again)"
    for name in after:
        if name not in before:
            yield f"+ {name}"
    for name, entry in after.items():
        if name in before and _get_comparable_content(before[name]) != _get_comparable_content(entry):
            yield f"~ {name}"


def _get_comparable_content(entry: object) -> object:
    """Return the part of a node's file, certificate, object or connectivity check that a plan's diff compares.

    An object's digest is left out, because it also depends on the writer.
    """
    return (entry.path, entry.manifest) if isinstance(entry, ObjectSpec) else entry


def _index_by_label(assignment: Assignment) -> dict[str, object]:
    """Index a node's assigned files, certificates, objects and checks by display label, such as "file /etc/hosts"."""
    groups = (assignment.files, assignment.certificates, assignment.objects, assignment.questions)
    return {entry.key.replace("/", " ", 1): entry for group in groups for entry in group}


def _diff_list(label: str, old: Iterable[str], new: Iterable[str]) -> Iterator[str]:
    """Yield a "-" line for each removed entry and a "+" line for each added entry."""
    before = list(old)
    after = list(new)
    yield from (f"- {label} {entry}" for entry in before if entry not in after)
    yield from (f"+ {label} {entry}" for entry in after if entry not in before)


def _list_variables(task: TaskSpec) -> list[str]:
    return [f"{variable.name}={variable.value}" for variable in task.env if variable.name != STAMP_VARIABLE]
