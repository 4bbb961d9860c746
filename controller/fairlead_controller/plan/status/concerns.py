"""Lists a cluster's concerns, which are the single source for every display of its problems.

A cluster without concerns can run pods.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState, NodeObservations
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import Node
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.objects import iter_core_objects
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_controller.plan.observations import ObservedStatus, get_object_status, get_task_status, list_failed_files
from fairlead_controller.plan.operations.restore.progress import is_halted, is_running
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.rollout import moves
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.prefetch import advise_on_failed_pull, describe_prefetch_failures
from fairlead_controller.plan.rollout.versions import describe_downgrade
from fairlead_controller.plan.status.addon_health import compute_addon_object_statuses
from fairlead_controller.plan.status.connectivity_diagnosis import list_connectivity_concerns
from fairlead_controller.plan.status.helm_concerns import list_helm_release_concerns
from fairlead_controller.plan.status.pod_startup import find_startup_blockers
from fairlead_controller.plan.status.progress import compute_progress
from fairlead_controller.plan.status.quorum_loss import (
    QUORUM_DEPENDENT_COMPONENTS,
    describe_fault_tolerance,
    find_quorum_loss,
    find_split_brain,
)
from fairlead_controller.plan.status.rolling_status import list_stop_concerns
from fairlead_controller.plan.status.unreachable_advice import advise_on_unreachable
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.protocol.assignment import Assignment, ObservationReason
from fairlead_wire.protocol.released_wording import shorten_log_excerpt
from fairlead_wire.protocol.task import TaskState

# Subjects of concerns that are not about a component or pods.
NODE = "node"
OBJECTS = "objects"
FILES = "files"
PLACEMENT = "placement"
CHANGE = "change"

UNREACHABLE_REMEDY = "Check that the server is running, then run `docker logs fairlead-agent` on it."
REAPPLY_REMEDY = "Fix the reported error, then run `fairlead apply` again."
LOGS_REMEDY = "Run `fairlead docker logs --tail 20 --node {node} fairlead-{component}` to see its logs."
DOCKER_REMEDY = "Run `systemctl status docker` on {node}. No Docker container can start or stop on that node."
CONFIRM_REMEDY = "Review the restore with `fairlead fleet show`, then run `fairlead fleet confirm`."
_RESTORE_COMMANDS = {OperationKind.RESTORE: "snapshot restore", OperationKind.RECOVER: "cluster recover"}


def list_concerns(
    state: ClusterState,
    latest_operation: Operation | None,
    last_seen: Mapping[str, float] | None = None,
    snapshots: Sequence[SnapshotRecord] = (),
) -> tuple[Concern, ...]:
    """Return all current problems of a cluster, such as lost quorum, unreachable nodes or failed components.

    `last_seen` maps node IDs to Unix times. `snapshots` are the available etcd snapshots, newest first. While an
    operation is running, states that are still in progress are not concerns.
    """
    is_changing = latest_operation is not None and latest_operation.state is OperationState.RUNNING
    claimed = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name)}
    nodes = [node for node in state.fleet.nodes if node.id in claimed]
    node_concerns = _list_reported_concerns(state, nodes, is_changing)
    unreachable_concerns = (
        *_list_unreachable_concerns(state, nodes, last_seen or {}, snapshots),
        *_list_lost_address_concerns(nodes),
    )
    if is_running(state.cluster):
        # A restore stops the control plane on purpose, and its current phase reports what it waits for.
        failures = (concern for concern in node_concerns if concern.task_failed or concern.subject == FILES)
        return (*_list_halted_restore_concerns(state.cluster), *unreachable_concerns, *failures)

    quorum_loss = find_quorum_loss(state)
    if quorum_loss is not None:
        node_concerns = [concern for concern in node_concerns if not _is_caused_by_quorum_loss(concern, quorum_loss)]
    concerns = [
        *filter(None, (quorum_loss, find_split_brain(state))),
        *list_stop_concerns(state.cluster),
        *_list_placement_concerns(state),
        *unreachable_concerns,
        *node_concerns,
        *list_connectivity_concerns(state),
    ]
    if quorum_loss is not None:  # all remaining concerns would only be its consequences
        return tuple(concerns)

    addon_concerns = (*list_helm_release_concerns(state, is_changing), *_list_addon_concerns(state, is_changing))
    concerns += find_startup_blockers(state, is_changing)
    concerns += addon_concerns
    has_specific_concern = bool(node_concerns or addon_concerns)
    if not has_specific_concern and not is_changing and state.cluster.rolling is None:
        concerns += list(_list_failed_change_concerns(state, latest_operation)) or _list_blocked_update_concerns(state)
    return tuple(concerns)


def _list_reported_concerns(state: ClusterState, nodes: Sequence[Node], is_changing: bool) -> list[Concern]:
    """Return the concerns about the tasks, files and objects of those nodes that are reachable."""
    requests = (
        (
            node.id,
            (node.name, state.assignments.get(node.id, Assignment()), state.get_observations(node.id), is_changing),
        )
        for node in nodes
        if node.id in state.fleet.reachable
    )
    concerns_by_node = _NODE_CONCERNS_MEMO.get_many(state.cluster.name, requests)
    return [concern for concerns in concerns_by_node.values() for concern in concerns]


def _list_halted_restore_concerns(cluster: Cluster) -> Iterator[Concern]:
    """Yield a concern if a restore has failed and the cluster has no previous data to roll back to."""
    if cluster.phased is not None and is_halted(cluster):
        yield Concern(
            (),
            CHANGE,
            f"The {cluster.phased.noun} of cluster {cluster.name} failed, and the Kubernetes API is unavailable.",
            f"{cluster.phased.error}.",
            f"Fix the cause or choose another snapshot from `fairlead snapshot ls {cluster.name}`, then run "
            "`fairlead snapshot restore` again.",
            cluster.phased.phase_started_at,
        )


def _is_caused_by_quorum_loss(concern: Concern, quorum_loss: Concern) -> bool:
    """Return whether a concern is only a consequence of lost etcd quorum. A faulty member's own concern is not."""
    is_faulty_member = concern.subject == ETCD and concern.nodes[0] in quorum_loss.nodes
    return concern.subject in QUORUM_DEPENDENT_COMPONENTS and not concern.task_failed and not is_faulty_member


def _list_addon_concerns(state: ClusterState, is_changing: bool) -> Iterator[Concern]:
    """Yield a concern for each unhealthy add-on.

    A pending add-on could not be checked, and the reason for that has its own concern.
    """
    for name, status in compute_addon_object_statuses(state).items():
        if status.failed or not (is_changing or status.is_settled or status.state is TaskState.PENDING):
            namespace = ADDONS[name].namespace
            remedy = f"Run `kubectl -n {namespace} describe pods` for details." if namespace else REAPPLY_REMEDY
            reason = f"Add-on {name} {'has' if status.failed else 'is'} {status.summary.rstrip('.')}."
            yield Concern((), name, reason, cure=remedy, since=status.at / 1000)


def _list_placement_concerns(state: ClusterState) -> Iterator[Concern]:
    """Yield a concern for each problem that prevents selecting the nodes that the cluster's spec requires."""
    for problem in place_nodes(state.cluster, state.fleet).problems:
        yield Concern((), PLACEMENT, f"{problem}.")


def _list_unreachable_concerns(
    state: ClusterState, nodes: Sequence[Node], last_seen: Mapping[str, float], snapshots: Sequence[SnapshotRecord]
) -> Iterator[Concern]:
    """Yield concerns for nodes that are disconnected, or only observed until a restore is confirmed."""
    fleet = state.fleet
    unreachable = [node for node in nodes if node.id not in fleet.reachable and node.id not in fleet.observed_only]
    if unreachable:
        names = tuple(node.name for node in unreachable)
        since = min(last_seen.get(node.id, 0.0) for node in unreachable)
        reason = (
            f"{join_names(names)} {choose_verb(names)} unreachable, so Fairlead cannot monitor or update "
            f"{'it' if len(names) == 1 else 'them'}."
        )
        advice = advise_on_unreachable(state, unreachable, snapshots)
        tolerance = "" if is_running(state.cluster) else describe_fault_tolerance(state, names)
        yield Concern(
            names,
            NODE,
            f"{reason} {tolerance}".rstrip(),
            cure=f"{UNREACHABLE_REMEDY} {advice}".rstrip(),
            since=since,
            may_forget=not advice,
        )
    if observed_only := tuple(node.name for node in nodes if node.id in fleet.observed_only):
        reason = f"Changes to {join_names(observed_only)} are on hold until an admin confirms the restored database."
        remedy = "Run `fairlead fleet show` to see whether these nodes need your latest spec or a newer backup."
        yield Concern(observed_only, NODE, reason, cure=CONFIRM_REMEDY if fleet.unconfirmed else remedy)


def _list_lost_address_concerns(nodes: Sequence[Node]) -> Iterator[Concern]:
    """Yield a concern for each node whose server has lost its IP address.

    This explains the concerns of components that cannot listen on that address.
    """
    for node in nodes:
        if node.lacks_address:
            reason = f"{node.name} no longer has its registered IP address {node.address}."
            yield Concern(
                (node.name,), NODE, reason, cure=f"Run `fairlead node check {node.name}` to see how to fix this."
            )


def _list_node_concerns(
    node: str, assignment: Assignment, observed: NodeObservations, is_changing: bool
) -> tuple[Concern, ...]:
    """Return the concerns about the tasks, files and objects assigned to one node."""
    return (
        *_list_task_concerns(node, assignment, observed, is_changing),
        *_list_file_and_object_concerns(node, assignment, observed),
    )


_NODE_CONCERNS_MEMO = ClusterMemo(_list_node_concerns)


def _list_task_concerns(
    node: str, assignment: Assignment, observed: NodeObservations, is_changing: bool
) -> Iterator[Concern]:
    """Yield a concern for each task on a node that has not settled.

    During a change, only failed and unhealthy tasks count.
    """
    for task in assignment.tasks:
        status = get_task_status(observed, task)
        if not status.is_settled and (status.failed or status.state is TaskState.UNHEALTHY or not is_changing):
            remedy = _choose_task_remedy(status).format(node=node, component=task.component)
            concern = _build_concern(
                node, task.component, f"{task.component} on {node} {summarize_status(status)}", status, remedy
            )
            yield replace(concern, task_failed=status.failed, describes_exit=status.reason.describes_exit)


def _choose_task_remedy(status: ObservedStatus) -> str:
    """Return the template of the next step for a task that has not settled."""
    if status.failed:  # the failed container and its log are gone, because the previous container was restored
        return REAPPLY_REMEDY
    if status.reason is ObservationReason.DOCKER_UNREACHABLE:
        return DOCKER_REMEDY
    return LOGS_REMEDY


def _list_file_and_object_concerns(node: str, assignment: Assignment, observed: NodeObservations) -> Iterator[Concern]:
    """Yield a concern for each file or non-add-on Kubernetes object that a node's agent failed to write or apply."""
    for path, error in list_failed_files(observed, assignment):
        yield Concern((node,), FILES, f"The agent on {node} cannot write {path}: {error}.")
    for spec in iter_core_objects(assignment):
        if (status := get_object_status(observed, spec)).failed:
            yield _build_concern(node, OBJECTS, f"{spec.name} could not be applied: {status.message}", status)


def _build_concern(node: str, subject: str, reason: str, status: ObservedStatus, remedy: str = "") -> Concern:
    """Build a concern about one component or other item on a node, dated by the status that its agent reported."""
    return Concern((node,), subject, f"{reason.rstrip('.')}.", cure=remedy, since=status.at / 1000)


def summarize_status(status: ObservedStatus) -> str:
    """Return a status as a one-line phrase, such as "is unhealthy: ..."."""
    return " ".join(f"{'has' if status.failed else 'is'} {shorten_log_excerpt(status.summary)}".split())


def _list_failed_change_concerns(state: ClusterState, latest_operation: Operation | None) -> Iterator[Concern]:
    """Yield a concern if the latest operation failed and its work is still not done.

    The work may complete later, automatically or through another operation. The caller prefers a more specific concern.
    """
    if latest_operation is None or latest_operation.state is not OperationState.FAILED:
        return
    current_progress = compute_progress(state, moves.plan_moves(state)).include_helm_releases()
    if not current_progress.done or current_progress.failure:
        subject = f"revision {latest_operation.revision}"
        fix = REAPPLY_REMEDY
        if latest_operation.node:
            command = f"fairlead node {'replace' if latest_operation.successor else 'remove'} {latest_operation.node}"
            subject = latest_operation.subject
            fix = f"Fix the cause, then run `{command}` again."
        elif command := _RESTORE_COMMANDS.get(latest_operation.kind, ""):
            subject = latest_operation.subject
            fix = f"Fix the cause, then run `fairlead {command}` again."
        reason = f"The latest change ({subject}) failed: {shorten_excerpt(latest_operation.error).rstrip('.')}."
        yield Concern((), CHANGE, reason, cure=fix, since=latest_operation.ended_at)


def _list_blocked_update_concerns(state: ClusterState) -> Iterator[Concern]:
    """Yield a concern if a rolling update without an operation, such as the one after a restore, cannot continue."""
    if downgrade := describe_downgrade(compute_cluster_diff(state)):
        remedy = (
            "Run `fairlead apply` with the running Kubernetes version in the spec, or find a snapshot with "
            f"`fairlead snapshot ls {state.cluster.name} -o wide`."
        )
        yield Concern((), CHANGE, f"The rolling update is {downgrade}.", cure=remedy)
    elif failure := next(describe_prefetch_failures(state), ""):
        yield Concern((), CHANGE, f"{failure.rstrip('.')}.", cure=f"{advise_on_failed_pull(state)}.")
