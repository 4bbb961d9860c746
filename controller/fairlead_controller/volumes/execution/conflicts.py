"""Refuses a volume operation that conflicts with another operation, or whose plan is outdated."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.backups.volumes import (
    VolumeAction,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.placement.nodes import list_placed_ids
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.execution import survey
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def check_not_changing(operations: Iterable[VolumeOperation]) -> None:
    """Raise `Refused` if one of the operations is changing its volume."""
    other = next((item for item in operations if item.changes_volume), None)
    if other is not None:
        raise Refused(
            f"Cannot start another operation: {other.subject} is in progress (phase {other.phase}).",
            f"Wait for its end, or cancel it with `fairlead volume undo {other.claim}`.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )


def check_plan_current(
    stored: Repositories, cluster: Cluster, operation: VolumeOperation, others: Iterable[VolumeOperation], now: float
) -> None:
    """Raise `Refused` if the volume has changed since the plan's listing, or if its new node has started to leave."""
    node = stored.nodes.get_by_name(operation.node)
    placed_ids = list_placed_ids(cluster, Fleet(stored.nodes.all(), stored.claims.all()))
    is_leaving = node is not None and node.id not in placed_ids
    # A new recovery only records a copy, but its confirmation deletes that copy.
    changes = (
        item for item in survey.list_changes(others) if item.action is not VolumeAction.RECOVERY or item.is_running
    )
    # The end of a discard changes nothing that a plan depends on.
    times = (item.updated_at for item in changes if not (item.has_previous and item.phase is VolumePhase.SUCCEEDED))
    if is_leaving or any(operation.created_at < time <= now for time in times):
        raise Refused(
            f"Volume {operation.claim} or node {operation.node} has changed during the request.",
            "Run the command again.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
