"""Converts the progress of a cluster's multi-phase operation to API messages. No I/O."""

from __future__ import annotations

from collections.abc import Collection

from fairlead.api.v1 import operations_pb2
from fairlead_controller.api.resource_names import OPERATIONS, SNAPSHOTS, format_resource_name
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.phases import progress


def add_phases(message: operations_pb2.Operation, state: ClusterState) -> operations_pb2.Operation:
    """Add the phases and restore details to an operation, if it is the cluster's multi-phase operation."""
    phased = state.cluster.phased
    if phased is not None and message.name == format_resource_name(OPERATIONS, phased.operation_id):
        message.phases.extend(build_phase_messages(state))
        message.restore.CopyFrom(build_restore_details(state))
    return message


def build_phase_messages(state: ClusterState) -> list[operations_pb2.OperationPhase]:
    """Return the phases of the cluster's multi-phase operation, or an empty list if it has none."""
    return [
        operations_pb2.OperationPhase(
            name=phase.name,
            title=phase.title,
            state=phase.state,
            message=phase.message,
            can_roll_back=phase.can_roll_back,
        )
        for phase in progress.describe_phases(state)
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
        awaits_confirmation=progress.awaits_confirmation(state.cluster),
    )


def _list_node_names(state: ClusterState, node_ids: Collection[str]) -> list[str]:
    """Return the sorted names of these nodes, without the nodes that have been forgotten."""
    return sorted(node.name for node in state.fleet.nodes if node.id in node_ids)
