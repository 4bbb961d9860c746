"""Determines what blocks each move. Every wait has a message, and an empty message means that the move can run.

A message completes the sentence "COMPONENT on NODE is ...".

- Nothing starts until a restored database is confirmed.
- Nothing starts while a multi-phase operation, such as a restore, is running.
- Nothing starts if the spec would downgrade etcd or an API server.
- During a rolling operation, such as a minor upgrade, only the moves of its current phase start.
- Nothing starts on a node that is disconnected or has newer state than a restored database.
- A node's replacements wait until it has all new images. An add-on waits until all nodes have its images.
- Replacements run in waves, unless the rollout is paused. An API server waits for the Helm process that uses it.
- Removals run one at a time per node, after the node is drained. Control plane nodes wait for all workers.
- A node leaves only after the volume restores and moves that use it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property

from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState, NodeImages
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.node import NodeRecovery
from fairlead_controller.plan import catalog
from fairlead_controller.plan.observations import get_object_status, get_removal_status, get_task_status
from fairlead_controller.plan.placement import etcd_members
from fairlead_controller.plan.pod_runtimes import RUNTIMES, find_assigned_runtime, is_built_for
from fairlead_controller.plan.rolling_tables import is_paused_by_user
from fairlead_controller.plan.rollout import prefetch
from fairlead_controller.plan.rollout.draining import PendingDrain, list_pending_drains
from fairlead_controller.plan.rollout.moves import HOST_COMPONENT, find_host_removal
from fairlead_controller.plan.rollout.node_diff import ClusterDiff, NodeDiff, NodeRemoval
from fairlead_controller.plan.rollout.phase_gate import find_phase_wait
from fairlead_controller.plan.rollout.versions import describe_downgrade
from fairlead_controller.plan.rollout.waves import NO_WAIT, ObservedTask, Wait, WaveScheduler
from fairlead_wire.protocol.assignment import ObservationReason, Removal, RemovalKind
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskSpec

UNCONFIRMED_RESTORE_MESSAGE = (
    "waiting for an admin to confirm the restored database (run `fairlead fleet show`, then `fairlead fleet confirm`)"
)


class MoveGate:
    """Decides whether each planned change to a node can run now, and what it waits for otherwise."""

    def __init__(self, state: ClusterState, cluster_diff: ClusterDiff, moves: tuple[Move, ...]) -> None:
        self._state = state
        self._cluster_diff = cluster_diff
        self._staying = {node_diff.node.id: node_diff for node_diff in cluster_diff.staying}
        self._leaving = {node_diff.node.id: node_diff for node_diff in cluster_diff.leaving}
        replacements = [
            move for move in moves if move.action is MoveAction.REPLACE and not find_phase_wait(state, move)
        ]
        self._waves = WaveScheduler(state, cluster_diff, replacements)
        self._first_removals = {move.node_id: move for move in reversed(moves) if move.action is MoveAction.REMOVE}
        self._bootstrap_wait = self._wait_for_initial_members()
        self._downgrade_wait = Wait(describe_downgrade(cluster_diff))
        self._image_waits = prefetch.describe_image_waits(state, cluster_diff)

    def find_blocker(self, move: Move) -> Wait:
        """Return the reason that a planned change to a node has to wait.

        The result is falsy if the move can run now.
        """
        cluster_wait = (
            self._wait_for_restore_confirmation() or self._wait_for_phased_operation() or self._downgrade_wait
        )
        phase_wait = Wait(find_phase_wait(self._state, move))
        return cluster_wait or phase_wait or self._wait_for_agent(move) or self._check_action(move)

    def _check_action(self, move: Move) -> Wait:
        # As an attribute, the bound methods would form a reference cycle that keeps the state's manifests in memory.
        rules: Mapping[MoveAction, Callable[[Move], Wait]] = {
            MoveAction.CLAIM: self._check_place,
            MoveAction.PLACE: self._check_place,
            MoveAction.CONFIGURE: self._check_configure,
            MoveAction.REPLACE: self._check_replace,
            MoveAction.REMOVE: self._check_remove,
            MoveAction.RELEASE: self._check_node_departure,
        }
        return rules[move.action](move)

    def _wait_for_phased_operation(self) -> Wait:
        """Block all moves while a multi-phase operation controls the nodes."""
        phased = self._state.cluster.phased
        if phased is None or not phased.is_running:
            return NO_WAIT
        return Wait(f"waiting for the {phased.noun} to finish (current phase: {phased.phase})")

    def _wait_for_restore_confirmation(self) -> Wait:
        """Block all moves until an admin confirms a restored database. Plans are still shown."""
        return Wait(UNCONFIRMED_RESTORE_MESSAGE) if self._state.fleet.unconfirmed else NO_WAIT

    def _wait_for_agent(self, move: Move) -> Wait:
        """Block a planned change while its node's agent is disconnected, or is unconfirmed after a database restore."""
        if move.node_id in self._state.fleet.reachable:
            return NO_WAIT
        if move.node_id in self._state.fleet.observed_only:
            message = (
                "waiting for an admin to confirm the database restore, because the backup does not contain the "
                f"current configuration of {move.node} (run `fairlead fleet show`, then `fairlead fleet confirm`)"
            )
        else:
            message = f"waiting for the agent on {move.node} to reconnect ({self._suggest_remedy(move)})"
        return Wait(message, (move.node, ""))

    def _suggest_remedy(self, move: Move) -> str:
        """Return advice for the user about a node whose disconnected agent blocks a planned change.

        A control plane node that stays must not be forgotten.
        """
        hint = "check `docker ps` on that server to see whether fairlead-agent is running"
        node_diff = self._get_node_diff(move)
        is_unconfirmed = node_diff.node.recovery is NodeRecovery.UNSEEN and self._state.fleet.unconfirmed
        if is_unconfirmed or node_diff.node.recovery is NodeRecovery.UNKNOWN:
            return "the controller's database was restored: run `fairlead fleet show` for the next step"
        is_required = isinstance(node_diff, NodeDiff) and node_diff.is_control_plane
        return hint if is_required else f"{hint}, or run `fairlead node forget {move.node}` if it is permanently lost"

    def _check_place(self, move: Move) -> Wait:
        """Return why a new component cannot be started on a node yet.

        A node that rejoins must first finish its host cleanup.
        """
        capabilities = self._staying[move.node_id].node.facts.capabilities
        if move.component == catalog.CONTAINERD and Capability.CONTAINERD not in capabilities:
            return Wait(
                f"waiting for a newer agent on {move.node} (run `fairlead fleet agents upgrade`)", (move.node, "")
            )
        return self._bootstrap_wait or self._wait_for_pending_removal(
            self._staying[move.node_id], lambda removal: removal.kind is RemovalKind.HOST
        )

    def _check_configure(self, move: Move) -> Wait:
        """Return why a node's files, certificates and Kubernetes objects cannot be updated yet.

        Objects that need new images wait until every node has them, because their pods can be scheduled anywhere. A
        node that cannot pull an image is not waited for. It would block all other objects forever, and the add-on's
        status reports the failure.
        """
        if move.node_id in self._leaving:
            return NO_WAIT
        node_diff = self._staying[move.node_id]
        if not node_diff.new_addon_images:
            return self._check_place(move)
        images = self._state.images or {}
        awaited = self._cluster_diff.staying if node_diff.is_control_plane else (node_diff,)
        nodes = (other.node for other in awaited if not images.get(other.node.id, NodeImages()).failed)
        missing_images = (
            node for node in nodes if node.id in self._image_waits and node.id in self._state.fleet.reachable
        )
        return self._check_place(move) or next(
            (Wait(self._image_waits[node.id], (node.name, "")) for node in missing_images), NO_WAIT
        )

    def _wait_for_initial_members(self) -> Wait:
        """Wait until all control plane nodes of a new cluster are connected.

        A late etcd member would need to be added.
        """
        initial_members = [
            node_diff
            for node_diff in self._cluster_diff.staying
            if node_diff.is_new and node_diff.claim.has_etcd_member
        ]
        disconnected = [
            node_diff.node.name for node_diff in initial_members if node_diff.node.id not in self._state.fleet.reachable
        ]
        if not disconnected:
            return NO_WAIT
        return Wait(
            f"waiting for the agents on all control plane nodes to connect (disconnected: {', '.join(disconnected)})",
            (disconnected[0], ""),
        )

    def _check_replace(self, move: Move) -> Wait:
        """Return what blocks replacing a component."""
        image_wait = Wait(self._image_waits.get(move.node_id, ""), (move.node, ""))
        if runtime := _find_unused_runtime(self._staying[move.node_id], move.component):
            # The node can run no pods until this replacement, so neither a pause nor another node may delay it.
            status = get_task_status(self._state.get_observations(move.node_id), runtime)
            return image_wait if status.is_settled else ObservedTask(move.node_id, move.node, runtime, status).blocker
        wait = self._check_place(move) or self._pause_wait or image_wait
        return wait or self._waves.find_blocker(move) or self._wait_for_helm(move)

    def _wait_for_helm(self, move: Move) -> Wait:
        """Keep a node's healthy API server running while its Helm uses it. An interruption would repeat hooks."""
        if move.component not in (catalog.APISERVER, catalog.ETCD):
            return NO_WAIT
        observed = self._state.get_observations(move.node_id)
        apiserver = self._staying[move.node_id].current.find_task(catalog.APISERVER)
        if apiserver is None or not get_task_status(observed, apiserver).is_settled:
            return NO_WAIT
        reports = (get_object_status(observed, spec) for spec in self._staying[move.node_id].current.objects)
        is_running = any(report.reason is ObservationReason.RELEASE_RUNNING for report in reports)
        return Wait(f"waiting for Helm to finish on {move.node}") if is_running else NO_WAIT

    @property
    def _pause_wait(self) -> Wait:
        """The wait that a paused rollout imposes on replacements."""
        cluster = self._state.cluster
        return (
            Wait(f"paused (run `fairlead rollout resume {cluster.name}` to continue the rollout)")
            if is_paused_by_user(cluster)
            else NO_WAIT
        )

    def _check_remove(self, move: Move) -> Wait:
        """Return why a component cannot be removed from its node yet, such as an unfinished drain."""
        node_diff = self._get_node_diff(move)
        wait = (
            self._wait_for_volumes(move)
            or self._wait_for_workers(node_diff)
            or self._wait_for_pending_removal(node_diff)
            or self._wait_for_earlier_removal(move)
        )
        return wait or self._wait_for_drain(node_diff) or self._wait_for_member_removal(move, node_diff)

    def _wait_for_volumes(self, move: Move) -> Wait:
        """Keep a leaving node in its cluster while a volume operation uses it. It may have the only current data."""
        cluster = self._state.cluster
        is_held = move.node_id in self._leaving and move.node in cluster.volume_nodes
        if not is_held or cluster.phase is ClusterPhase.DELETING:
            return NO_WAIT
        return Wait(
            f"waiting for a volume restore or move on {move.node} (see `fairlead rollout status {cluster.name}`)"
        )

    def _wait_for_member_removal(self, move: Move, node_diff: NodeDiff | NodeRemoval) -> Wait:
        """Keep etcd and its data on a node until the member has been removed from the etcd cluster."""
        if move.component != catalog.ETCD or self._state.cluster.phase is ClusterPhase.DELETING:
            return NO_WAIT
        is_needed = etcd_members.is_member_needed(self._state, node_diff.node)
        return Wait("waiting for this node's member to be removed from the etcd cluster") if is_needed else NO_WAIT

    def _wait_for_workers(self, node_diff: NodeDiff | NodeRemoval) -> Wait:
        """Delay the removal of control plane nodes from a deleted cluster until all workers are released."""
        if (
            self._state.cluster.phase is not ClusterPhase.DELETING
            or not isinstance(node_diff, NodeRemoval)
            or node_diff.is_worker
        ):
            return NO_WAIT
        workers = [other.node.name for other in self._cluster_diff.leaving if other.is_worker]
        return (
            Wait(f"waiting for worker nodes to leave the cluster: {', '.join(workers)}", (workers[0], ""))
            if workers
            else NO_WAIT
        )

    def _wait_for_drain(self, node_diff: NodeDiff | NodeRemoval) -> Wait:
        """Delay removals on a node until its pods have moved."""
        drain = self._drains.get(node_diff.node.id)
        return Wait(drain.wait_message, (node_diff.node.name, "")) if drain is not None else NO_WAIT

    @cached_property
    def _drains(self) -> Mapping[str, PendingDrain]:
        """The unfinished pod drains of the nodes that leave the cluster, by node ID."""
        return {drain.node.id: drain for drain in list_pending_drains(self._state, self._cluster_diff)}

    def _wait_for_earlier_removal(self, move: Move) -> Wait:
        """Block the removal of a component until the removals planned before it on the same node have started."""
        first = self._first_removals[move.node_id]
        if first.key == move.key:
            return NO_WAIT
        return Wait(f"waiting for {_describe_component(first)} to be removed from {first.node}", _get_target(first))

    def _check_node_departure(self, move: Move) -> Wait:
        """Return what blocks releasing a node from its cluster."""
        if wait := self._wait_for_volumes(move):
            return wait
        node_diff = self._leaving[move.node_id]
        if node_diff.current.tasks or node_diff.needs_host_cleanup:
            first = self._first_removals.get(move.node_id, move)
            return Wait(
                f"waiting for all components and host changes to be removed from {move.node}", _get_target(first)
            )
        host = find_host_removal(node_diff)
        return (
            self._wait_for_pending_removal(node_diff, lambda removal: removal == host) if host is not None else NO_WAIT
        )

    def _get_node_diff(self, move: Move) -> NodeDiff | NodeRemoval:
        return self._staying.get(move.node_id) or self._leaving[move.node_id]

    def _wait_for_pending_removal(
        self, node_diff: NodeDiff | NodeRemoval, predicate: Callable[[Removal], bool] | None = None
    ) -> Wait:
        """Block a planned change while its node's agent has not completed a removal that matches `predicate`.

        By default, object removals are ignored.
        """
        is_blocking = predicate or (lambda removal: removal.kind is not RemovalKind.OBJECT)
        for removal in filter(is_blocking, node_diff.pending_removals):
            status = get_removal_status(self._state.get_observations(node_diff.node.id), removal)
            is_host = removal.kind is RemovalKind.HOST
            subject = "Fairlead's host changes" if is_host else removal.name
            target = (node_diff.node.name, HOST_COMPONENT if is_host else removal.name)
            if status.failed:
                return Wait(
                    f"blocked: {subject} could not be removed from {node_diff.node.name}: {status.message}",
                    target,
                )
            detail = f" ({status.message})" if status.message else ""
            return Wait(f"waiting for {subject} to be removed from {node_diff.node.name}{detail}", target)
        return NO_WAIT


def _find_unused_runtime(node_diff: NodeDiff, component: str) -> TaskSpec | None:
    """Return a node's pod runtime if this component is still configured for the other runtime."""
    name = find_assigned_runtime(node_diff.current)
    task = node_diff.current.find_task(component)
    if name and task and any(is_built_for(task, other) for other in RUNTIMES.values() if other is not RUNTIMES[name]):
        return node_diff.current.find_task(RUNTIMES[name].component)
    return None


def _get_target(move: Move) -> tuple[str, str]:
    """Return the node name and component that a planned change affects."""
    return (move.node, move.component)


def _describe_component(move: Move) -> str:
    """Return the name of the component that a planned change affects, for use in a wait message."""
    return "Fairlead's host changes" if move.component == HOST_COMPONENT else move.component
