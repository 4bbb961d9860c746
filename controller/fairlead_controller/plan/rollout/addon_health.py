"""Derives the health of each add-on from the object statuses that control plane agents last reported."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.memo import ClusterMemo, cache_per_instance
from fairlead_controller.plan.observations import NOT_OBSERVED, ObservedStatus, get_object_status, get_task_status
from fairlead_controller.plan.rollout.custom_cni import awaits_cni
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.task import TaskState

_SEVERITY = {
    TaskState.HEALTHY: 0,
    TaskState.UNSPECIFIED: 1,
    TaskState.PENDING: 2,
    TaskState.UNHEALTHY: 4,
    TaskState.FAILED: 5,
}
_IN_PROGRESS_SEVERITY = 3
AWAITING_CNI = ObservedStatus(TaskState.PENDING, "waiting for a CNI plugin")
_NO_REPORT = ObservedStatus(TaskState.PENDING, "waiting for a healthy API server")


@cache_per_instance
def compute_addon_object_statuses(state: ClusterState) -> Mapping[str, ObservedStatus]:
    """Return the worst status among the objects of each add-on, by add-on name.

    Reports from a node that is unreachable or has no healthy API server are outdated and ignored.
    """
    writers = [node_diff for node_diff in compute_cluster_diff(state).staying if node_diff.desired.objects]
    requests = (
        (node_diff.node.id, (node_diff.desired.objects, state.get_observations(node_diff.node.id)))
        for node_diff in writers
    )
    statuses_by_node = _STATUS_MEMO.get_many(state.cluster.name, requests)
    current_reports = [
        statuses_by_node[node_diff.node.id] for node_diff in writers if can_query_apiserver(state, node_diff)
    ]
    owners = (name for name in ADDONS if any(name in report for report in statuses_by_node.values()))
    statuses = {
        name: _pick_worst_status(report[name] for report in current_reports if name in report) for name in owners
    }
    if awaits_cni(state):
        statuses |= {name: AWAITING_CNI for name in statuses if ADDONS[name].images}
    return statuses


def compute_addon_statuses(state: ClusterState) -> Mapping[str, ObservedStatus]:
    """Return the status to display for each enabled add-on.

    In addition to the objects, this covers an add-on's component on each node, and agents too old for add-ons.
    """
    staying = compute_cluster_diff(state).staying
    enabled = addons.get_enabled_addons(state.cluster)
    outdated_nodes = [node_diff.node.name for node_diff in staying if not node_diff.node.facts.keeps_addons]
    unsupported = (
        [ObservedStatus(TaskState.UNSPECIFIED, f"requires an agent upgrade on {join_names(outdated_nodes)}")]
        if outdated_nodes
        else []
    )
    statuses_by_addon = {name: [statuses] for name, statuses in compute_addon_object_statuses(state).items()}
    for name, statuses in statuses_by_addon.items():
        if component := ADDONS[name].component:
            statuses.extend((*_list_unhealthy_component_statuses(state, staying, component), *unsupported))
    displayed = (name for name, addon in ADDONS.items() if name in enabled and addon.build is not None)
    pairs = ((name, statuses_by_addon.get(name, unsupported)) for name in displayed)
    return {name: _pick_worst_status(statuses) for name, statuses in pairs if statuses}


def _list_unhealthy_component_statuses(
    state: ClusterState, staying: Iterable[NodeDiff], component: str
) -> Iterator[ObservedStatus]:
    """Yield the status of an add-on's component on each node where it is not healthy."""
    for node_diff in (candidate for candidate in staying if candidate.desired.find_task(component)):
        task = node_diff.current.find_task(component)
        status = get_task_status(state.get_observations(node_diff.node.id), task) if task else NOT_OBSERVED
        if not status.is_settled:
            yield replace(status, message=f"on {node_diff.node.name}: {status.message}".removesuffix(": "))


def can_query_apiserver(state: ClusterState, node_diff: NodeDiff) -> bool:
    """Return whether a node is reachable and its API server is healthy."""
    task = node_diff.current.find_task(APISERVER)
    is_reachable = node_diff.node.id in state.fleet.reachable
    return (
        is_reachable
        and task is not None
        and get_task_status(state.get_observations(node_diff.node.id), task).is_settled
    )


def _summarize_by_addon(objects: tuple[ObjectSpec, ...], observed: NodeObservations) -> Mapping[str, ObservedStatus]:
    """Return the worst object status of each add-on, as reported by one node.

    Workloads win ties, because their status explains why other objects are not ready.
    """
    statuses_by_addon: dict[str, list[ObservedStatus]] = {}
    for spec in sorted(objects, key=lambda spec: not spec.name.startswith(("deployment/", "job/"))):
        if owner := get_object_policy(spec).owner:
            statuses_by_addon.setdefault(owner, []).append(get_object_status(observed, spec))
    return {owner: _pick_worst_status(statuses) for owner, statuses in statuses_by_addon.items()}


_STATUS_MEMO = ClusterMemo(_summarize_by_addon)


def _pick_worst_status(statuses: Iterable[ObservedStatus]) -> ObservedStatus:
    """Return the most severe of the statuses that agents reported for an add-on's objects."""
    return max(statuses, key=rank_severity, default=_NO_REPORT)


def rank_severity(status: ObservedStatus) -> int:
    """Return a number that is higher for a worse status."""
    return _SEVERITY.get(status.state, _IN_PROGRESS_SEVERITY)
