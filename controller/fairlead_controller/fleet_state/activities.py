"""Reads the one list of running activities, which feeds conflict checks, status and controller backups."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.activity import Activity
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.activities import list_cluster_activities, list_fleet_activities
from fairlead_controller.plan.operations.conflicts import check_conflicts
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.store.port import Repositories


def read_activities(repositories: Repositories, clusters: Iterable[Cluster]) -> list[Activity]:
    """Return the activities of these clusters, followed by those of the whole fleet."""
    activities: list[Activity] = []
    for cluster in clusters:
        running = repositories.operations.list_running(cluster.name)
        activities += list_cluster_activities(cluster, running, repositories.volume_operations.all(cluster.name))
    fleet = repositories.fleets.get()
    activities += list_fleet_activities(
        repositories.agent_upgrades.get(),
        repositories.fleet_ca.get_rotation(),
        is_unconfirmed=fleet is not None and fleet.restored_at > 0,
    )
    return activities


def check_effects(repositories: Repositories, cluster: Cluster | None, *effects: Effect) -> None:
    """Raise `Refused` if an activity of the cluster or of the whole fleet conflicts with one of a change's effects."""
    activities = read_activities(repositories, [cluster] if cluster else [])
    for effect in effects:
        check_conflicts(effect.request, activities, effect.action, effect.node)
