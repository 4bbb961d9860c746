"""Selects the revision that `fairlead rollout undo` returns to, and refuses one of another minor version."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.replacement_spec import rename_control_plane_node
from fairlead_controller.api.actions.restore.versions import build_revision
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.operation import ALL_OPERATIONS, Operation, list_replacements
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.desired.helm_releases import omit_helm_release_files
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.restore.restore_versions import find_upgrade
from fairlead_controller.plan.operations.upgrade import compare_minor_versions
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.required_images import list_required_images
from fairlead_controller.plan.validation.component_options import SchemaLookup
from fairlead_controller.spec.source import SpecSource
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.errors import Missing, Problem, Refused
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class RollbackTarget:
    """An earlier revision, and its spec and files as the input of a plan."""

    cluster: Cluster
    source: SpecSource


def read_target(repositories: Repositories, name: str, number: int, schemas: SchemaLookup) -> RollbackTarget:
    """Return a cluster's revision by number, or the default target for 0. Raises `Missing` or `Refused`."""
    newest = require_active_cluster(repositories, name, Request.CONTROL)
    replacements = list_replacements(repositories.operations.all(name, limit=ALL_OPERATIONS))
    rolling = find_upgrade(newest)
    if not number:
        number = rolling.upgrade.previous_revision if rolling else _skip_equivalent(repositories, replacements, newest)
    is_earlier = 0 < number < newest.revision
    target = repositories.clusters.get(name, number) if is_earlier else None
    revision = repositories.clusters.get_revision(name, number) if is_earlier else None
    if target is None or revision is None:
        raise _build_not_found_error(newest, number)
    check_minor_version(newest, target, repositories.snapshots.all(name))
    spec_yaml = revision.spec_yaml
    if (
        rolling
        and rolling.upgrade.has_other_changes
        and rolling.upgrade.previous_revision == number < newest.revision - 1
    ):
        # Changes that have passed the upgrade, such as the removal of a user, are not part of it.
        merged, spec_yaml = build_revision(repositories, newest, target, schemas)
        target = replace(merged, revision=number)
        replacements = []  # The merged spec has the current nodes.
    source = _keep_successors(replacements, newest, target, spec_yaml)
    return RollbackTarget(replace(target, spec=source.spec), source)


def _keep_successors(replacements: Sequence[Operation], newest: Cluster, target: Cluster, spec_yaml: str) -> SpecSource:
    """Return an earlier revision with the successors of the control plane nodes that `node replace` has removed."""
    spec = target.spec
    later = [operation for operation in replacements if operation.revision > target.revision]
    for index, operation in enumerate(later):
        old = operation.node
        new = operation.successor
        names = spec.spec.control_plane.nodes
        # A node that replaces another node later takes that node's place, and not its own former place.
        following = next((item for item in later[index + 1 :] if old in (item.node, item.successor)), None)
        is_reused = following is not None and following.successor == old
        has_returned = old in newest.spec.spec.control_plane.nodes and not is_reused
        if not has_returned and old in names and new not in names:
            spec, spec_yaml = rename_control_plane_node(spec, spec_yaml, old, new)
    notes = tuple(
        f"{new} has replaced {old}, and keeps its place in spec.controlPlane.nodes."
        for old, new in zip(target.spec.spec.control_plane.nodes, spec.spec.control_plane.nodes, strict=True)
        if old != new
    )
    return SpecSource(spec_yaml, spec, target.files, f"revision {target.revision}", notes)


def _skip_equivalent(repositories: Repositories, replacements: Sequence[Operation], newest: Cluster) -> int:
    """Return the revision before those that differ from the newest only by a Helm retry or a node replacement."""

    def get_content(cluster: Cluster) -> tuple[object, ...]:
        return cluster.spec, omit_helm_release_files(cluster.files), cluster.edition, cluster.image_pins

    number = newest.revision - 1
    while number > 1 and (earlier := repositories.clusters.get(newest.name, number)):
        revision = repositories.clusters.get_revision(newest.name, number)
        assert revision is not None
        renamed = replace(earlier, spec=_keep_successors(replacements, newest, earlier, revision.spec_yaml).spec)
        is_identical = earlier.files == newest.files and earlier.spec == newest.spec
        if is_identical or get_content(renamed) != get_content(newest):
            break
        number -= 1
    return number


def check_minor_version(newest: Cluster, target: Cluster, snapshots: Iterable[SnapshotRecord]) -> None:
    """Raise `Refused` if the target has another minor version, except the one that a running upgrade started from.

    The plan checks the point of no return of a running upgrade.
    """
    minors_ahead = compare_minor_versions(newest, target)
    name = newest.name
    version = target.spec.spec.kubernetes
    if minors_ahead > 0:
        raise Refused(
            f"Revision {target.revision} of cluster {name} has the newer Kubernetes {version}, so returning to it is a "
            "minor upgrade. Nothing was changed.",
            f"Choose another revision with `--to N`. To upgrade, print the spec with `fairlead rollout history {name} "
            f"--revision {target.revision}`, and review it with `fairlead plan`.",
            reason=Reason.UPGRADE_BLOCKED,
        )
    if minors_ahead < (-1 if newest.upgrade else 0):
        raise Refused(
            f"Revision {target.revision} of cluster {name} has Kubernetes {version}, and the upgrade from that version "
            "has passed its point of no return. Nothing was changed.",
            _describe_restore(name, get_minor_version(version), snapshots),
            reason=Reason.UPGRADE_IRREVERSIBLE,
        )


def _describe_restore(cluster: str, minor: str, snapshots: Iterable[SnapshotRecord]) -> str:
    """Return the command that restores the newest usable snapshot of a minor version."""
    usable = (
        record
        for record in snapshots
        if get_minor_version(record.kubernetes_version) == minor
        and record.copies
        and not (record.is_deleted or record.is_damaged)
    )
    if newest := max(usable, key=lambda record: record.created_at, default=None):
        return (
            f"To return to {minor}, run `fairlead backup snapshot restore {newest.name}`, which discards all changes "
            "to Kubernetes objects since that snapshot."
        )
    return (
        f"Returning to {minor} requires a snapshot of that version, and `fairlead backup snapshot ls {cluster}` has no "
        "usable one. Correct the current spec and apply it instead."
    )


def _build_not_found_error(newest: Cluster, number: int) -> Missing:
    if newest.revision == 1:
        return Missing(
            f"Cluster {newest.name} has only one revision, so there is no rollout to undo.",
            "To change the cluster, edit its spec and run `fairlead apply`.",
            reason=Reason.REVISION_NOT_FOUND,
        )
    message = f"Cluster {newest.name} has no earlier revision {number}. Its current revision is {newest.revision}."
    if 0 < number < newest.revision:
        message = f"Revision {number} of cluster {newest.name} has expired."
    return Missing(
        message,
        f"Choose an earlier revision from `fairlead rollout history {newest.name}`.",
        reason=Reason.REVISION_NOT_FOUND,
    )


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
            "Run `fairlead images bundle import FILE` with the bundle that has these builds. To use the current builds "
            f"instead, print the spec with `fairlead rollout history {name} --revision {revision}` and apply it.",
            [Problem(image, "is not in the fleet's registry") for image in missing],
            Reason.IMAGE_NOT_FOUND,
        )
