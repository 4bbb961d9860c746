"""Lists and follows the activities that `fairlead rollout status` shows in addition to a cluster's operation."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import operations_pb2, volumes_pb2
from fairlead.client.failures import UNKNOWN_THERE
from fairlead_cli.commands.volume_changes import check_change
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.volume_operations import follow_operations
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError

Activity = operations_pb2.Activity


def fetch_activities(run: OperationRun, cluster: str) -> list[Activity]:
    """Return the activities of a cluster and of the whole fleet. A controller before 0.4.0 reports none."""
    request = operations_pb2.GetActivitiesRequest(cluster=f"clusters/{cluster}")
    try:
        return list(run.call(lambda client: client.operations.GetActivities, request).activities)
    except FairleadError as error:
        if error.code != UNKNOWN_THERE:
            raise
        return []


def follow_activities(run: OperationRun, cluster: str, operation: operations_pb2.Operation) -> operations_pb2.Operation:
    """Wait for volume changes and an operation, and return its last state. Raises `FairleadError` if one fails."""
    activities = fetch_activities(run, cluster)
    if any(item.kind == "restore" for item in activities):  # volumes wait for a restore, even after it has failed
        operation = run.follow(operation)
        _follow_volume_changes(run, cluster, activities)
        return operation
    _follow_volume_changes(run, cluster, activities)
    return run.follow(operation)


def _follow_volume_changes(run: OperationRun, cluster: str, activities: Sequence[Activity]) -> None:
    ids = [item.id for item in activities if item.kind == "volume-change" and not item.needs_user]
    results = follow_operations(run, cluster, [volumes_pb2.VolumeOperation(id=item) for item in ids])
    next_step = f"Run `{run.program} volume ls --cluster {cluster}` for details."
    check_change(volumes_pb2.VolumeChange(operations=results), next_step)


def format_other_activities(activities: Sequence[Activity], shown: operations_pb2.Operation) -> str:
    """Format the activities with their next steps, except those that the status already describes in detail."""
    lines: list[str] = []
    for activity in activities:
        is_shown_rolling = activity.kind == "rolling" and shown.HasField("rolling")
        if not (is_shown_rolling or activity.kind == "restore" or activity.id == get_short_name(shown.name)):
            lines += (activity.message, f"  → {activity.next_step}")
    return "\n".join(lines)
