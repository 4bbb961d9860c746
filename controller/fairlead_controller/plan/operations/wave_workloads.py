"""Decides whether the workloads and add-ons are as ready after a wave as they were before it.

Every control plane node gets the requests of `fairlead_wire.protocol.workloads`, and one report is enough.
"""

from __future__ import annotations

from contextlib import suppress

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.rolling_operation import WaveBaseline
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import ObservedStatus, get_object_status
from fairlead_controller.plan.rollout.addon_health import can_query_apiserver, compute_addon_object_statuses
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_wire.protocol.assignment import ObjectSpec, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.workloads import decode_counts


@cache_per_instance
def can_await_workloads(state: ClusterState) -> bool:
    """Return whether the cluster's waves wait for workloads, which also requires an agent that can count them."""
    control_planes = (node.node for node in compute_cluster_diff(state).staying if node.is_control_plane)
    has_capable_agent = any(Capability.WORKLOAD_READINESS in node.facts.capabilities for node in control_planes)
    return state.cluster.edition >= Edition.APPLICATION_UPTIME and has_capable_agent


def find_baseline(state: ClusterState) -> WaveBaseline | None:
    """Return the ready workloads and the healthy add-ons, or None until an agent has reported the workloads."""
    for node, spec in _list_requests(state):
        report = state.find_observation(node.node.id, Subject.WORKLOADS, spec.name)
        if report is not None and report.hash == spec.digest:
            addons = (name for name, status in compute_addon_object_statuses(state).items() if status.is_settled)
            with suppress(ValueError):
                return WaveBaseline(decode_counts(report.message), tuple(addons))
    return None


def describe_baseline_wait(state: ClusterState) -> str:
    """Return the message for a wave whose workloads have not been reported yet."""
    return f"waiting for the ready pods to be counted{_format_reported_cause(state)}"


def describe_recovery_wait(state: ClusterState, baseline: WaveBaseline) -> str:
    """Return which workloads or add-ons are less ready than before the wave, or an empty string."""
    requests = _list_requests(state)
    if requests and not any(_get_status(state, node, spec).is_settled for node, spec in requests):
        return f"waiting for the workloads to be ready again{_format_reported_cause(state)}"
    statuses = compute_addon_object_statuses(state)
    for name in baseline.addons:
        if name in statuses and not statuses[name].is_settled:
            return f"waiting for add-on {name} to be healthy again ({statuses[name].summary.rstrip('.')})"
    return ""


def _format_reported_cause(state: ClusterState) -> str:
    """Return an agent's message after a colon. An agent whose own API server is down cannot name the workloads."""
    requests = sorted(_list_requests(state), key=lambda request: not can_query_apiserver(state, request[0]))
    messages = (_get_status(state, node, spec).message for node, spec in requests)
    return next((f": {message}" for message in messages if message), "")


def _get_status(state: ClusterState, node: NodeDiff, spec: ObjectSpec) -> ObservedStatus:
    return get_object_status(state.get_observations(node.node.id), spec)


@cache_per_instance
def _list_requests(state: ClusterState) -> list[tuple[NodeDiff, ObjectSpec]]:
    """Return each control plane node that gets a request, with that request."""
    return [
        (node, spec)
        for node in compute_cluster_diff(state).staying
        for spec in node.desired.objects
        if isinstance(spec.target, WorkloadReadiness)
    ]
