"""Determines what keeps the components of one node from being up to date and healthy."""

from __future__ import annotations

from collections.abc import Collection

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.observations import get_task_status
from fairlead_controller.plan.rollout.node_diff import NodeDiff, sort_for_replacement


def describe_unfinished_component(state: ClusterState, node_diff: NodeDiff, components: Collection[str]) -> str:
    """Return a wait message for the first of these components that is unhealthy or outdated, or an empty string."""
    name, observed = node_diff.node.name, state.get_observations(node_diff.node.id)
    outdated = [task.component for task in node_diff.replacement_tasks if task.component in components]
    statuses = (
        (task.component, get_task_status(observed, task))
        for task in sort_for_replacement(node_diff.current.tasks)
        if task.component in components
    )
    unhealthy = next(
        (f"{component} on {name} ({status.summary})" for component, status in statuses if not status.is_settled), ""
    )
    if not outdated and not unhealthy:
        return ""
    return (
        describe_disconnection(state, node_diff)
        or f"waiting for {unhealthy or f'{outdated[0]} on {name} to be replaced'}"
    )


def describe_disconnection(state: ClusterState, node_diff: NodeDiff) -> str:
    """Return a wait message if the node's agent is not connected, or an empty string."""
    is_reachable = node_diff.node.id in state.fleet.reachable
    return "" if is_reachable else f"waiting for the agent on {node_diff.node.name} to reconnect"
