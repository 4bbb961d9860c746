"""Lists the connectivity checks of a cluster's nodes that have not succeeded yet, or no longer succeed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.plan.desired.connectivity_checks import get_target_node
from fairlead_controller.plan.memo import ClusterMemo, cache_per_instance
from fairlead_controller.plan.observations import ObservedStatus, get_check_status
from fairlead_controller.plan.rollout.custom_cni import find_nodes_without_cni
from fairlead_wire.protocol.assignment import Assignment, Question
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class FailedCheck:
    """A connectivity check that is not succeeding, with the status that its agent last reported."""

    check: Question
    status: ObservedStatus

    @property
    def is_confirmed(self) -> bool:
        """Whether this is more than a slow start: the check has failed for a while, or the agent cannot run it."""
        state = self.status.state
        return state in (TaskState.UNHEALTHY, TaskState.FAILED) or (state is TaskState.PENDING and self.status.at > 0)


@cache_per_instance
def find_failed_checks(state: ClusterState) -> Mapping[str, tuple[FailedCheck, ...]]:
    """Return the failed connectivity checks of each reachable node, by node ID.

    Checks from and to unreachable nodes, and from nodes without a CNI, are omitted. Those have their own concern.
    """
    fleet = state.fleet
    member_ids = [claim.node_id for claim in fleet.list_claims(state.cluster.name)]
    without_cni = find_nodes_without_cni(state)
    requests = (
        (id, (state.assignments.get(id, _EMPTY_ASSIGNMENT), state.get_observations(id)))
        for id in member_ids
        if id in fleet.reachable and id not in without_cni
    )
    failures_by_node = _FAILED_CHECKS_MEMO.get_many(state.cluster.name, requests)
    nodes = fleet.nodes_by_id
    unreachable_names = {nodes[id].name for id in member_ids if id not in fleet.reachable and id in nodes}
    failing: dict[str, tuple[FailedCheck, ...]] = {}
    for node_id, failures in failures_by_node.items():
        if failures and unreachable_names:
            failures = _omit_targets(failures, unreachable_names)
        if failures:
            failing[node_id] = failures
    return failing


def may_fail_from_slowness(state: ClusterState) -> bool:
    """Return whether a node is slow, and no check between the other nodes has definitely failed."""
    fleet = state.fleet
    if not fleet.has_slow_member(state.cluster.name):
        return False
    slow_names = {node.name for node in fleet.nodes if node.id in fleet.slow}
    return not any(
        failure.is_confirmed
        for node_id, failures in find_failed_checks(state).items()
        if node_id not in fleet.slow
        for failure in _omit_targets(failures, slow_names)
    )


def _omit_targets(failures: tuple[FailedCheck, ...], node_names: set[str]) -> tuple[FailedCheck, ...]:
    """Return the failed checks that target none of these nodes."""
    return tuple(failure for failure in failures if get_target_node(failure.check.name) not in node_names)


_EMPTY_ASSIGNMENT = Assignment()


def _list_failed_checks_on_node(assignment: Assignment, observed: NodeObservations) -> tuple[FailedCheck, ...]:
    results = (FailedCheck(check, get_check_status(observed, check)) for check in assignment.questions)
    return tuple(failure for failure in results if not failure.status.is_settled)


_FAILED_CHECKS_MEMO = ClusterMemo(_list_failed_checks_on_node)
