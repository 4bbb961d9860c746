"""Refuses changes to Helm releases that would skip hooks or repeat them."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from fairlead_controller.model.chart_entry import ChartEntry
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.desired.helm_releases import read_chart
from fairlead_controller.plan.observations import NOT_OBSERVED, ObservedStatus
from fairlead_controller.plan.rolling_tables import awaits_approval
from fairlead_controller.plan.rollout.helm_changes import list_changed_helm_releases
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.kubernetes.helm_releases import Chart, HelmRelease, get_helm_release
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.assignment import Assignment, ObservationReason
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.reasons import Reason

HOOKS_NEXT_STEP = "Add `--chart-hooks run` to run these hooks, or `--chart-hooks skip` to omit them."


def check_moved_charts(candidate: Cluster, previous: Cluster) -> None:
    """Raise `Refused` if a chart changes its version while it moves from `spec.manifests` to `spec.charts`."""
    keys = {entry.key for entry in candidate.spec.spec.charts}
    moved = (entry for entry in previous.spec.spec.manifests if isinstance(entry, ChartEntry) and entry.key in keys)
    problems = [
        Problem(entry.key, "has another version than in spec.manifests")
        for entry in moved
        if _has_other_version(entry, previous.files[entry.path], read_chart(candidate.files, entry.key))
    ]
    if problems:
        raise Refused(
            "A chart cannot be upgraded while it moves to spec.charts, because the move runs no hooks. Nothing was "
            "changed.",
            "Move the entry with its current version first. Then change the version and apply again.",
            problems,
            Reason.RELEASE_REFUSED,
        )


def _has_other_version(entry: ChartEntry, rendered: str, chart: Chart) -> bool:
    """Compare with the entry's version or, for a local chart without one, with the label that most charts set."""
    if entry.version:
        return entry.version.removeprefix("v") != chart.version.removeprefix("v")
    labels = {str(get_field(item, "metadata", "labels", "helm.sh/chart")) for item in json.loads(rendered)}
    own_labels = {label for label in labels if label.startswith(f"{chart.name}-")}
    return bool(own_labels) and f"{chart.name}-{chart.version}".replace("+", "_") not in own_labels


def check_rolling_operation(candidate: Cluster, previous: Cluster) -> None:
    """Raise `Refused` if releases change as a minor upgrade starts, or while an operation awaits approval.

    Drains would evict the pods of their hooks, and `apply` would return at the approval without waiting for Helm.
    """
    rolling, changed = candidate.rolling, list_changed_helm_releases(candidate, previous)
    if rolling is None or not changed:
        return
    if previous.rolling is None:
        next_step = "Apply the change to spec.charts first, with the current Kubernetes version."
    elif awaits_approval(candidate):
        next_step = f"Confirm or undo the {rolling.kind} first."
    else:
        return
    problems = [Problem(release.key, "would be changed by Helm") for release in changed]
    message = f"Helm releases cannot change together with the {rolling.kind}. Nothing was changed."
    raise Refused(message, next_step, problems, Reason.RELEASE_REFUSED)


def check_adopted_helm_releases(planned: ClusterState, previous: Cluster) -> None:
    """Raise `Refused` if a spec changes a release while it resumes an operation after a controller restore.

    A restored database can be older than the cluster. A release that differs from the database but matches the nodes'
    assignments is allowed, because Helm does not run for it again.
    """
    rolling = planned.cluster.rolling
    if rolling is None:
        return
    assigned = {(release.key, release.digest) for release in _list_assigned_releases(planned)}
    problems = [
        Problem(release.key, "would be changed by Helm")
        for release in list_changed_helm_releases(planned.cluster, previous)
        if (release.key, release.digest) not in assigned
    ]
    if problems:
        raise Refused(
            f"Helm releases cannot change together with the unfinished {rolling.kind}. Nothing was changed.",
            "Apply the spec with the charts and values that the cluster already runs. Change them after the "
            f"{rolling.kind}.",
            problems,
            Reason.RELEASE_REFUSED,
        )


def _list_assigned_releases(state: ClusterState) -> list[HelmRelease]:
    """Return the releases of the control plane nodes. After a restore of the database, their agents report them."""
    return [
        get_helm_release(spec)
        for claim in state.fleet.list_claims(state.cluster.name)
        if claim.role is NodeRole.CONTROL_PLANE
        for spec in state.assignments.get(claim.node_id, Assignment()).objects
        if isinstance(spec.target, HelmTarget)
    ]


def list_held_helm_releases(statuses: Mapping[str, ObservedStatus]) -> list[str]:
    """Return the releases that need a decision about their hooks, because etcd was restored."""
    return [key for key, status in statuses.items() if status.reason is ObservationReason.RELEASE_HELD]


def check_held_helm_releases(changed: Iterable[HelmRelease], statuses: Mapping[str, ObservedStatus]) -> None:
    """Raise `Refused` if a release changes after an etcd restore without a decision about its hooks."""
    problems = [
        Problem(release.key, "may have run its hooks after the snapshot")
        for release in changed
        if not release.hooks and statuses.get(release.key, NOT_OBSERVED).reason is ObservationReason.RELEASE_HELD
    ]
    if problems:
        message = "etcd was restored, so Helm could repeat hooks such as database migrations. Nothing was changed."
        raise Refused(message, HOOKS_NEXT_STEP, problems, Reason.HOOKS_UNDECIDED)
