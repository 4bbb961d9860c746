"""Builds the API messages of the running activities, for `rollout status` and the dashboard."""

from __future__ import annotations

from collections.abc import Collection

from fairlead.api.v1 import operations_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.model.activity import Activity
from fairlead_controller.store.port import Repositories


async def load_activity_messages(
    deps: ApiDependencies, cluster: str, allowed_clusters: Collection[str]
) -> list[operations_pb2.Activity]:
    """Return the activities of the fleet and of one cluster, or of all. `allowed_clusters` limits a scoped user."""

    def read(repositories: Repositories) -> list[Activity]:
        clusters = [repositories.clusters.get(cluster)] if cluster else repositories.clusters.all()
        return read_activities(repositories, filter(None, clusters))

    activities = await deps.store.read(read)
    return [_build_message(item) for item in activities if not allowed_clusters or item.cluster in allowed_clusters]


def _build_message(activity: Activity) -> operations_pb2.Activity:
    summary = activity.summary
    return operations_pb2.Activity(
        kind=activity.kind.value,
        id=activity.id,
        cluster=format_resource_name(CLUSTERS, activity.cluster),
        phase=activity.phase,
        needs_user=activity.needs_user,
        nodes=sorted(activity.nodes),
        message=f"{summary[0].upper()}{summary[1:]}.",
        next_step=activity.next_step,
    )
