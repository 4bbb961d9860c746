"""Converts the difference between desired and current assignments into an ordered list of moves.

A node is claimed before anything is placed on it. New components and changes that need no new container come before
replacements. Removals and releases come last. An empty list means that there is nothing to do.

A move is waiting, ready or started. This module lists the moves, `waits` finds the reason that a move must wait, and
`schedule` starts the ready moves by writing them into the nodes' claims and assignments. A started move is no longer a
difference, so it disappears from the list while the agent is still working. `status.progress` follows that work.

No queue of moves is kept. Each round derives the list again, so a new revision or a controller restart leaves no
outdated move behind. If the database changes while a round is planned, that round stores nothing and is repeated.
"""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.certificates import APISERVER_SERVING
from fairlead_controller.plan.memo import with_pauses
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.rollout.node_diff import (
    ClusterDiff,
    NodeDiff,
    NodeRemoval,
    compute_cluster_diff,
    get_component_rank,
)
from fairlead_wire.protocol.assignment import Assignment, Removal, RemovalKind
from fairlead_wire.protocol.object_targets import HelmTarget

HOST_COMPONENT = "host"
"""The pseudo-component of the move that undoes the agent's changes to its host."""


def plan_moves(state: ClusterState) -> tuple[Move, ...]:
    """Return the planned changes that bring a cluster's nodes to their desired state, without their wait reasons."""
    return build_moves(compute_cluster_diff(state))


def build_moves(cluster_diff: ClusterDiff) -> tuple[Move, ...]:
    """Convert the differences between the nodes' current and desired state into planned changes, in execution order."""
    control_planes = sum(
        1
        for node_diff in cluster_diff.staying
        if node_diff.is_control_plane and node_diff.desired.find_task(catalog.ETCD)
    )
    changing = [node_diff for node_diff in with_pauses(cluster_diff.staying) if not node_diff.is_converged]
    claims: list[Move] = []
    placements: list[Move] = []
    configurations: list[Move] = []
    replacements: list[Move] = []
    removals: list[Move] = []
    releases: list[Move] = []
    for node_diff in with_pauses(changing):
        if node_diff.has_new_role:
            claims.append(_build_move(MoveAction.CLAIM, node_diff))
        placements += _build_place_moves(node_diff)
        configurations += _build_configure_moves(node_diff)
        replacements += _build_replace_moves(node_diff, control_planes)
        removals += _build_dropped_task_moves(node_diff)
    for node_removal in cluster_diff.leaving:
        removals += _build_node_removal_moves(node_removal)
        releases.append(_build_move(MoveAction.RELEASE, node_removal))
    replacements.sort(key=lambda move: (get_component_rank(catalog.REPLACEMENT_ORDER, move.component), move.node))
    return (*claims, *placements, *configurations, *replacements, *removals, *releases)


def _build_move(
    action: MoveAction, node_diff: NodeDiff | NodeRemoval, component: str = "", from_hash: str = ""
) -> Move:
    """Build a planned change that performs `action` on a node or one of its components."""
    return Move(action, node_diff.node.id, node_diff.node.name, component, from_hash)


def _build_place_moves(node_diff: NodeDiff) -> Iterator[Move]:
    """Yield a planned change that starts each component that the node does not run yet."""
    for task in node_diff.added_tasks:
        yield Move(MoveAction.PLACE, node_diff.node.id, node_diff.node.name, task.component, to_hash=task.hash)


def _build_configure_moves(node_diff: NodeDiff) -> Iterator[Move]:
    """Yield a planned change if a node's files, certificates, objects, removals or connectivity checks must change."""
    if node_diff.needs_configuring:
        yield Move(
            MoveAction.CONFIGURE,
            node_diff.node.id,
            node_diff.node.name,
            details=(*_describe_hidden_changes(node_diff), *_describe_san_changes(node_diff)),
        )


def _describe_hidden_changes(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a plan line for each new removal request, and one if unchanged Kubernetes objects are applied again."""
    before = {removal.key for removal in node_diff.current.removals}
    after = node_diff.reconfigured_assignment.removals
    # The removal of a release's pseudo-object deletes only the agents' own record.
    visible = (item for item in after if not isinstance(item.target, HelmTarget))
    yield from (f"- remove {item.name}" for item in visible if item.key not in before)
    digests = {(spec.name, spec.manifest): spec.digest for spec in node_diff.current.objects}
    if any(digests.get((spec.name, spec.manifest), spec.digest) != spec.digest for spec in node_diff.desired.objects):
        yield "all Kubernetes objects are reapplied, because the set of control plane nodes changes"


def _describe_san_changes(node_diff: NodeDiff) -> Iterator[str]:
    """Yield a plan line for each SAN that an existing API server certificate loses or gains."""
    before = _list_apiserver_sans(node_diff.current)
    after = _list_apiserver_sans(node_diff.desired)
    if before and after:
        yield from (f"- API server SAN {san}" for san in before if san not in after)
        yield from (f"+ API server SAN {san}" for san in after if san not in before)


def _list_apiserver_sans(assignment: Assignment) -> list[str]:
    """Return the SANs of a node's API server certificate. A worker has none."""
    serving = (spec for spec in assignment.certificates if spec.path == APISERVER_SERVING)
    return [san for spec in serving for san in (*spec.dns_names, *spec.ip_addresses)]


def _build_replace_moves(node_diff: NodeDiff, control_planes: int) -> Iterator[Move]:
    """Yield a planned replacement for each component on a node whose container differs from the desired one."""
    for task in node_diff.replacement_tasks:
        old = node_diff.current.find_task(task.component)
        assert old is not None
        yield Move(
            MoveAction.REPLACE,
            node_diff.node.id,
            node_diff.node.name,
            task.component,
            old.hash,
            task.hash,
            outage=node_diff.is_control_plane and quorum.restart_causes_outage(task.component, control_planes),
        )


def _build_dropped_task_moves(node_diff: NodeDiff) -> Iterator[Move]:
    """Yield a planned removal for each component that is no longer needed on a node that stays in its cluster."""
    for task in node_diff.dropped_tasks:
        yield _build_move(MoveAction.REMOVE, node_diff, task.component, from_hash=task.hash)


def _build_node_removal_moves(removal: NodeRemoval) -> Iterator[Move]:
    """Yield the planned changes that remove a leaving node's components and then clean up its host."""
    if file := removal.firewall_update:
        yield Move(MoveAction.CONFIGURE, removal.node.id, removal.node.name, details=(f"~ file {file.path}",))
    for task in removal.tasks:
        yield _build_move(MoveAction.REMOVE, removal, task.component, from_hash=task.hash)
    if removal.needs_host_cleanup:
        yield _build_move(MoveAction.REMOVE, removal, HOST_COMPONENT)


def find_host_removal(node_removal: NodeRemoval) -> Removal | None:
    """Return the request for a leaving node's agent to undo its changes to the host, or None if there is none yet."""
    return next((removal for removal in node_removal.current.removals if removal.kind is RemovalKind.HOST), None)
