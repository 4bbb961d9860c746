"""Decides whether every node has reached the state that the current phase of a rotation requires."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan.observations import ObservedStatus, count_unwritten_files, get_action_status
from fairlead_controller.plan.rolling.node_health import describe_disconnection, describe_unfinished_component
from fairlead_controller.plan.rolling_tables import get_phase
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_wire.protocol.actions import ActionKind

_ACTIVITIES = {
    ActionKind.REWRITE_SECRETS: "rewrite the Secrets",
    ActionKind.RENEW_TOKEN_SECRETS: "renew the service account token Secrets",
}


def list_key_waits(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    """Yield a message for each node that is not ready for the next phase, and an empty string for the others.

    An unreachable node blocks the rotation, because it could not talk to its cluster after the next phase.
    """
    diff = compute_cluster_diff(state)
    for node in diff.staying:
        yield (
            describe_disconnection(state, node)
            or describe_unfinished_component(state, node, get_phase(rolling).replaces)
            or _describe_unwritten_files(state, node)
        )
        for activity, status in _list_actions(state, node):
            yield "" if status.is_settled else f"waiting for {node.node.name} to {activity} ({status.summary})"
    for removal in diff.leaving:
        if removal.tasks:
            yield f"waiting for {removal.node.name} to leave the cluster"


def find_action_failure(state: ClusterState, rolling: RollingOperation) -> str:
    """Return the error of a rotation's action that has failed, or an empty string."""
    nodes = compute_cluster_diff(state).staying if rolling.kind is RollingKind.ROTATION else ()
    failures = (
        f"{node.node.name} failed to {activity}: {status.message}"
        for node in nodes
        for activity, status in _list_actions(state, node)
        if status.failed
    )
    return next(failures, "")


def _describe_unwritten_files(state: ClusterState, node: NodeDiff) -> str:
    observed = state.get_observations(node.node.id)
    is_pending = node.needs_configuring or node.added_tasks or count_unwritten_files(observed, node.current)
    return f"waiting for {node.node.name} to write its keys and certificates" if is_pending else ""


def _list_actions(state: ClusterState, node: NodeDiff) -> Iterator[tuple[str, ObservedStatus]]:
    for action in node.desired.actions:
        yield _ACTIVITIES[action.kind], get_action_status(state.get_observations(node.node.id), action)
