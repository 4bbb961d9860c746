"""Checks that a cluster is healthy, is at its current revision, and has agents that support an upgrade."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.observations import ObservedStatus, get_task_status
from fairlead_controller.plan.rollout.moves import plan_moves
from fairlead_controller.plan.validation.upgrade.names import (
    AGENT_VERSION,
    CONTROL_PLANE_HEALTH,
    CURRENT_REVISION,
    build_error,
    build_warning,
)
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

REQUIRED_CAPABILITIES = (Capability.UPGRADE_REVIEW, Capability.REHEARSAL)
"""The features that an upgrade requires of the agents on control plane nodes."""
_RECOVERING_STATES = (TaskState.UNHEALTHY, TaskState.STARTING)
"""A restarted agent does not know that a component was healthy, and reports it as starting."""


def list_nodes(state: ClusterState, role: NodeRole) -> list[Node]:
    """Return the cluster's current nodes that have a role, sorted by name."""
    claims = (claim for claim in state.fleet.list_claims(state.cluster.name) if claim.role is role)
    return sorted((state.fleet.get_node(claim.node_id) for claim in claims), key=lambda node: node.name)


def is_agent_current(node: Node) -> bool:
    """Return whether the agent of a control plane node has all features that an upgrade requires."""
    return all(capability in node.facts.capabilities for capability in REQUIRED_CAPABILITIES)


def check_control_plane(current: ClusterState) -> Iterator[Finding]:
    """Yield an error for each unreachable control plane node, and for each unhealthy control plane component."""
    for node in list_nodes(current, NodeRole.CONTROL_PLANE):
        if node.id not in current.fleet.reachable or node.id in current.fleet.silent:
            yield build_error(
                CONTROL_PLANE_HEALTH,
                "The control plane node is unreachable, so the health of its etcd member is unknown.",
                f"Start the server and its agent, or run `fairlead node replace {node.name}`.",
                node.name,
            )
            continue
        for component, status in _list_unsettled_components(current, node):
            if component in catalog.CONTROL_PLANE:
                yield build_error(
                    CONTROL_PLANE_HEALTH,
                    f"{component} is not healthy ({' '.join(status.summary.split()).rstrip('.')}).",
                    f"Run `fairlead why {node.name}`, and fix the cause first.",
                    node.name,
                )


def describe_recovery_wait(state: ClusterState, only_slow_nodes: bool) -> str:
    """Return a control plane component that was healthy before, or a slow node that does not respond, or ""."""
    fleet = state.fleet
    for claim in fleet.list_claims(state.cluster.name):
        node = fleet.get_node(claim.node_id)
        if only_slow_nodes and node.id not in fleet.slow:
            continue
        if node.id not in fleet.reachable:
            if node.id in fleet.slow:
                return f"the agent on {node.name} to reconnect"
        elif claim.role is NodeRole.CONTROL_PLANE:
            if node.id in fleet.silent:
                return f"the agent on {node.name} to respond"
            for component, status in _list_unsettled_components(state, node):
                if component in catalog.CONTROL_PLANE and status.state in _RECOVERING_STATES:
                    return f"{component} on {node.name} to become healthy"
    return ""


def check_agents(current: ClusterState) -> Iterator[Finding]:
    """Yield an error if control plane nodes run agents that are too old for an upgrade."""
    if names := [node.name for node in list_nodes(current, NodeRole.CONTROL_PLANE) if not is_agent_current(node)]:
        yield build_error(
            AGENT_VERSION,
            f"The agent on {join_names(names)} is too old for a minor upgrade.",
            "Upgrade the agents to the controller's version first. See `fairlead fleet agents upgrade --help`.",
        )


def check_current_revision(current: ClusterState) -> Iterator[Finding]:
    """Yield an error if the current revision is not fully applied, and a warning for unavailable workers.

    A rollback returns to the current revision, so that revision must be known to work.
    """
    cluster = current.cluster
    workers = list_nodes(current, NodeRole.WORKER)
    unfinished = {move.node for move in plan_moves(current)} | {
        node.name
        for node in (*list_nodes(current, NodeRole.CONTROL_PLANE), *workers)
        if any(status.failed for _, status in _list_unsettled_components(current, node))
    }
    if unfinished:
        yield build_error(
            CURRENT_REVISION,
            f"Revision {cluster.revision} is not fully applied on {join_names(sorted(unfinished))}.",
            f"Finish that change first. Run `fairlead why {cluster.name}` to see what it waits for.",
        )
    unavailable = [
        node.name
        for node in workers
        if node.name not in unfinished
        and (node.id not in current.fleet.reachable or _list_unsettled_components(current, node))
    ]
    if unavailable:
        yield build_warning(
            CURRENT_REVISION,
            f"{join_names(unavailable)} {choose_verb(unavailable)} unreachable or unhealthy, and the upgrade cannot "
            "finish without every worker.",
            "Repair each listed worker, or remove it with `fairlead node remove`.",
        )


def check_helm_releases(unfinished: Sequence[str]) -> Iterator[Finding]:
    """Yield an error for the Helm releases that have failed or are still changing. Drains would evict their hooks."""
    if unfinished:
        yield build_error(
            CURRENT_REVISION,
            f"Helm has failed or has not finished for {join_names(unfinished)}.",
            f"Finish that change first. Run `fairlead why {unfinished[0]}` for details.",
        )


def _list_unsettled_components(state: ClusterState, node: Node) -> list[tuple[str, ObservedStatus]]:
    assignment = state.assignments.get(node.id)
    observed = state.get_observations(node.id)
    statuses = ((task.component, get_task_status(observed, task)) for task in (assignment.tasks if assignment else ()))
    return [(component, status) for component, status in statuses if not status.is_settled]
