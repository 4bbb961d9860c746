"""Derives the status of each Helm release from the reports of the control plane agents."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.desired.helm_releases import read_helm_releases
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import ObservedStatus, get_object_status
from fairlead_controller.plan.rollout.addon_health import can_query_apiserver, rank_severity
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.protocol.assignment import ObservationReason, Subject
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.protocol.task import TaskState

_NO_REPORT = ObservedStatus(TaskState.PENDING, "waiting for a control plane node that can run Helm")
_USER_REASONS = (ObservationReason.RELEASE_HELD, ObservationReason.RELEASE_DIFFERS)


@cache_per_instance
def compute_helm_release_statuses(state: ClusterState) -> Mapping[str, ObservedStatus]:
    """Return the worst current report on each release, by "NAMESPACE/NAME" and in the order of the releases.

    An earlier revision's removal is omitted if no agent can report on it, because older agents never will.
    """
    releases = read_helm_releases(state.cluster)
    reports: dict[str, list[ObservedStatus]] = {key: [] for key in releases}
    writers = compute_cluster_diff(state).staying if reports else ()
    for node_diff in (diff for diff in writers if diff.desired.objects and can_query_apiserver(state, diff)):
        observed = state.get_observations(node_diff.node.id)
        for spec in node_diff.desired.objects:
            if isinstance(spec.target, HelmTarget):
                reports[spec.target.key].append(get_object_status(observed, spec))
    return {
        key: max(statuses, key=_rank_report, default=_NO_REPORT)
        for key, statuses in reports.items()
        if statuses or not releases[key].is_removal or releases[key].revision == state.cluster.revision
    }


def find_hook_logs(state: ClusterState) -> dict[str, str]:
    """Return the `Observation.log` of each release whose assigned change has failed in a hook, by "NAMESPACE/NAME"."""
    logs = {}
    for node_diff in compute_cluster_diff(state).staying:
        observed = state.get_observations(node_diff.node.id)
        for spec in node_diff.desired.objects:
            if not isinstance(spec.target, HelmTarget):
                continue
            report = observed.get((Subject.OBJECT, spec.name))
            if report is not None and report.log and report.hash == spec.digest:
                logs[spec.target.key] = report.log
    return logs


def awaits_user(status: ObservedStatus) -> bool:
    """Return whether a release differs from the spec until the next `apply`. Operations do not wait for it."""
    return status.reason in _USER_REASONS and not status.failed


def _rank_report(status: ObservedStatus) -> tuple[int, bool, bool]:
    """Rank reports by severity. The node that runs Helm has the most useful message."""
    return rank_severity(status), bool(status.message), status.reason is not ObservationReason.RELEASE_LOCKED
