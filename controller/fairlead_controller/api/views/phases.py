"""Converts the progress of a cluster's multi-phase operation to API messages. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from fairlead.api.v1 import operations_pb2
from fairlead_controller.api.resource_names import OPERATIONS, SNAPSHOTS, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.operations import progress as rolling_progress
from fairlead_controller.plan.operations.node_waves import find_stage_deadline
from fairlead_controller.plan.operations.restore import progress
from fairlead_controller.plan.operations.upgrade import get_newest_snapshot
from fairlead_controller.plan.rolling_tables import awaits_approval, can_undo, is_paused_by_user
from fairlead_controller.plan.status.restored_health import find_restore_problem


def add_phases(message: operations_pb2.Operation, state: ClusterState) -> operations_pb2.Operation:
    """Add the phases and restore details to an operation, if it is the cluster's multi-phase operation."""
    phased = state.cluster.phased
    if phased is not None and message.name == format_resource_name(OPERATIONS, phased.operation_id):
        message.phases.extend(build_phase_messages(state))
        if not phased.is_running and message.state == operations_pb2.OPERATION_STATE_RUNNING:
            problem = find_restore_problem(state, phased, is_late=False)
            message.phases[-1].state = "running"
            message.phases[-1].message = f"checking the cluster: {problem or 'done'}"
        message.restore.CopyFrom(build_restore_details(state))
    return message


def add_rolling_phases(message: operations_pb2.Operation, state: ClusterState) -> operations_pb2.Operation:
    """Add the phases and details of the cluster's upgrade or reboot to the operation that applies it."""
    if (rolling := state.cluster.rolling) is not None:
        message.phases.extend(convert_phases(rolling_progress.describe_phases(state)))
        message.rolling.CopyFrom(_build_rolling_details(state, rolling))
    return message


def _build_rolling_details(state: ClusterState, rolling: RollingOperation) -> operations_pb2.RollingDetails:
    return operations_pb2.RollingDetails(
        kind=rolling.kind.value,
        from_version=rolling.upgrade.from_version,
        to_version=rolling.upgrade.to_version,
        snapshot=format_resource_name(SNAPSHOTS, get_newest_snapshot(rolling)),
        can_undo=can_undo(rolling),
        paused=state.cluster.paused,
        awaits_approval=awaits_approval(state.cluster),
        on_hold=is_paused_by_user(state.cluster),
        has_pending_changes=awaits_approval(state.cluster) and any(rolling_progress.list_other_changes(state)),
        error=rolling.error,
        wave=_list_node_names(state, {entry.node_id for entry in rolling.wave}),
        next_step=rolling_progress.describe_next_step(state.cluster, rolling),
        keys=rolling.rotation.keys,
        undoing=rolling.rotation.is_undo,
        wave_deadline=_build_wave_deadline(state, rolling),
    )


def _build_wave_deadline(state: ClusterState, rolling: RollingOperation) -> operations_pb2.WaveDeadline | None:
    if (deadline := find_stage_deadline(state, rolling)) is None:
        return None
    return operations_pb2.WaveDeadline(
        node=deadline.node,
        stage=deadline.stage.value,
        expire_time=to_timestamp(deadline.expires_at),
        extension_seconds=deadline.extension_seconds,
    )


def build_phase_messages(state: ClusterState) -> list[operations_pb2.OperationPhase]:
    """Return the phases of the cluster's multi-phase operation, or an empty list if it has none."""
    return convert_phases(progress.describe_phases(state))


def convert_phases(phases: Iterable[progress.PhaseProgress]) -> list[operations_pb2.OperationPhase]:
    """Convert the progress of phases to API messages."""
    return [
        operations_pb2.OperationPhase(
            name=phase.name,
            title=phase.title,
            state=phase.state,
            message=phase.message,
            can_roll_back=phase.can_roll_back,
        )
        for phase in phases
    ]


def build_restore_details(state: ClusterState) -> operations_pb2.RestoreDetails:
    """Return the snapshots and nodes of the cluster's restore or recovery, or an empty message if it has none."""
    if state.cluster.phased is None:
        return operations_pb2.RestoreDetails()
    settings = state.cluster.phased.restore
    return operations_pb2.RestoreDetails(
        snapshot=format_resource_name(SNAPSHOTS, settings.snapshot),
        undo_snapshot=format_resource_name(SNAPSHOTS, settings.undo_snapshot),
        members=_list_node_names(state, settings.member_ids),
        lost_nodes=_list_node_names(state, settings.lost_ids),
        findings=map(" ".join, settings.findings),
        awaits_confirmation=progress.awaits_confirmation(state.cluster),
    )


def _list_node_names(state: ClusterState, node_ids: Collection[str]) -> list[str]:
    """Return the sorted names of these nodes, without the nodes that have been forgotten."""
    return sorted(node.name for node in state.fleet.nodes if node.id in node_ids)
