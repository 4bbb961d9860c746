"""Holds back the moves that belong to a later phase or wave of a rolling operation."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, WaveStage
from fairlead_controller.plan import catalog
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.catalog import get_minor_number
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import get_task_status
from fairlead_controller.plan.pod_runtimes import CONVERTED_COMPONENTS
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_controller.plan.rollout.versions import get_image_minor
from fairlead_wire.protocol.pod_runtimes import RUNTIME_COMPONENTS
from fairlead_wire.protocol.task import TaskState


def find_phase_wait(state: ClusterState, move: Move) -> str:
    """Return why the cluster's rolling operation does not allow a move yet, or an empty string."""
    if wait := _find_conversion_wait(state, move):
        return wait
    rolling = state.cluster.rolling
    if rolling is None or state.cluster.conversion:
        return ""
    if move.action is MoveAction.REPLACE:
        return _find_replacement_wait(state, rolling, move)
    if tables.get_phase(rolling).configures or tables.find_open_upgrade(state.cluster):
        return ""
    return _describe_later_phase(rolling)


def _find_replacement_wait(state: ClusterState, rolling: RollingOperation, move: Move) -> str:
    """Return why an operation does not allow a replacement yet, or an empty string. The first match decides."""
    if state.cluster.reboot:
        return ""
    if state.cluster.rotation and _follows_restore(state, move):
        return ""
    if rolling.error:
        return f"waiting for the {rolling.kind} to be resumed"
    if move.component == catalog.ETCD and (joining := _find_joining_member(state)):
        return f"waiting for {joining} to join etcd"
    phase = tables.get_phase(rolling)
    allows_other_changes = tables.find_open_upgrade(state.cluster) is not None
    if allows_other_changes or move.component in phase.replaces or _is_urgent_rollback(state, rolling, move):
        return ""
    if phase.awaits is tables.Awaited.WAVES:
        return _find_wave_wait(state, move)
    return _describe_later_phase(rolling)


def _describe_later_phase(rolling: RollingOperation) -> str:
    return f"waiting for a later phase of the {rolling.kind}"


def _find_conversion_wait(state: ClusterState, move: Move) -> str:
    """Order a node's change of runtime: drain, remove the old runtime, start the new one, and replace the kubelet.

    Once the old runtime is gone, the node continues even without its wave, because it can run no pods until then.
    """
    node = _index_converting_nodes(state).get(move.node_id) if move.component in CONVERTED_COMPONENTS else None
    if node is None:
        return ""
    if node.has_old_runtime:
        if wait := _find_wave_wait(state, move):
            return wait
        if move.action is MoveAction.REMOVE:
            return ""
    is_removing = node.has_old_runtime or any(removal.name in RUNTIME_COMPONENTS for removal in node.pending_removals)
    if is_removing and move.action is MoveAction.PLACE:
        return f"waiting for the previous pod runtime to be removed from {move.node}"
    return f"waiting for the new pod runtime to start on {move.node}" if move.action is MoveAction.REPLACE else ""


@cache_per_instance
def _index_converting_nodes(state: ClusterState) -> Mapping[str, NodeDiff]:
    return {node.node.id: node for node in compute_cluster_diff(state).staying if node.new_runtime_task}


def _find_wave_wait(state: ClusterState, move: Move) -> str:
    stage = _index_wave_stages(state).get(move.node_id)
    if stage is WaveStage.RECORD:
        return f"waiting for the wave with {move.node} to start"
    if stage is WaveStage.DRAIN:
        return f"waiting for {move.node} to be drained"
    return "" if stage is WaveStage.WORK else "waiting for a later wave"


@cache_per_instance
def _index_wave_stages(state: ClusterState) -> Mapping[str, WaveStage]:
    """Return the stage of each node in the current wave, by node ID."""
    return {entry.node_id: entry.stage for entry in (state.cluster.rolling.wave if state.cluster.rolling else ())}


def _follows_restore(state: ClusterState, move: Move) -> bool:
    """Return whether a move replaces a component that a restore has left newer than the API servers."""
    task = state.assignments[move.node_id].find_task(move.component)
    is_versioned = move.component in (catalog.KUBELET, catalog.KUBE_PROXY)
    return (
        is_versioned
        and task is not None
        and get_image_minor(task) > get_minor_number(state.cluster.spec.spec.kubernetes)
    )


def _find_joining_member(state: ClusterState) -> str:
    """Return the name of a control plane node that has no etcd member yet, or an empty string.

    While a lost node is being replaced, two members remain, and the quorum check would allow restarting them.
    """
    nodes = compute_cluster_diff(state).staying
    return next((node.node.name for node in nodes if node.is_control_plane and not node.claim.has_etcd_member), "")


def _is_urgent_rollback(state: ClusterState, rolling: RollingOperation, move: Move) -> bool:
    """Return whether a move rolls back a broken API server, which would block the controllers' rollback forever.

    The controllers emulate the old version, so they do not become newer than this API server.
    """
    if rolling.kind is not RollingKind.ROLLBACK or move.component != catalog.APISERVER:
        return False
    task = state.assignments[move.node_id].find_task(catalog.APISERVER)
    return (
        task is not None and get_task_status(state.get_observations(move.node_id), task).state is not TaskState.HEALTHY
    )
