"""Loads a cluster's state and concerns, so that all services report the same result."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.volume_status import load_volume_status
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.model.backups.snapshot import BackupStatus
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.plan.status.backup_concerns import list_backup_concerns, select_available
from fairlead_controller.plan.status.concerns import list_concerns
from fairlead_controller.store.port import Repositories


@dataclass(frozen=True)
class ClusterAssessment:
    """A cluster's state at one moment, with its newest operation, its concerns and its available snapshots."""

    state: ClusterState
    operation: Operation | None
    concerns: tuple[Concern, ...]
    backups: BackupStatus


async def assess_cluster(
    deps: ApiDependencies,
    cluster: Cluster,
    last_seen: Mapping[str, float] | None = None,
    previous: ClusterAssessment | None = None,
) -> ClusterAssessment:
    """Load a cluster's current state and compute its concerns.

    Frequent callers can pass the stored `last_seen` times and the `previous` assessment, which is returned if nothing
    has changed.
    """
    operation, revision = await deps.store.read(
        lambda repositories: (
            find_current_operation(repositories, cluster.name),
            repositories.clusters.get_revision(cluster.name),
        )
    )
    all_backups = await deps.backups.get_status(cluster)
    if last_seen is None:
        last_seen = await deps.store.read(lambda repositories: repositories.nodes.get_last_seen())
    state = await deps.reconciler.read_state(cluster)
    backups = select_available(all_backups, state.fleet, revision.first_accepted_at if revision else 0.0)
    inputs = (operation, backups, vars(state))
    if previous and (previous.operation, previous.backups, vars(previous.state)) == inputs:
        return previous
    last_seen = {**last_seen, **deps.sessions.get_last_seen()}
    concerns = await run_planner(state, list_concerns, state, operation, last_seen, backups.snapshots)
    return ClusterAssessment(state, operation, concerns, backups)


async def load_backup_concerns(deps: ApiDependencies, cluster: Cluster, backups: BackupStatus) -> tuple[Concern, ...]:
    """Return the warnings about a cluster's etcd snapshots and volumes."""
    volumes = await load_volume_status(deps, cluster)
    return (*list_backup_concerns(cluster, backups, deps.clock.now()), *volumes.concerns)


def find_rolling_operation(repositories: Repositories, cluster: Cluster) -> Operation | None:
    """Return the operation that last started or resumed the cluster's unfinished upgrade or reboot, if it has one."""
    operations = repositories.operations.all(cluster.name) if cluster.rolling else ()
    return next((operation for operation in operations if not operation.node and not operation.kind.has_phases), None)


def find_phased_operation(repositories: Repositories, cluster: Cluster) -> Operation | None:
    """Return the cluster's running restore, or else its upgrade or reboot, or else its unconfirmed restore."""
    restore = repositories.operations.get(cluster.phased.operation_id) if cluster.phased else None
    is_restoring = cluster.phased is not None and cluster.phased.is_running
    return restore if is_restoring else find_rolling_operation(repositories, cluster) or restore


def find_current_operation(repositories: Repositories, cluster: str) -> Operation | None:
    """Return the operation that describes the cluster's current state, which is usually the newest.

    A finished node removal does not hide a running operation or a failed apply.
    """
    newest = next(iter(repositories.operations.all(cluster, limit=1)), None)
    if newest is None or newest.state is OperationState.RUNNING:
        return newest
    if running := repositories.operations.get_running(cluster):
        return running
    if newest.node and newest.state is not OperationState.FAILED:
        last_apply = next(
            (operation for operation in repositories.operations.all(cluster) if not operation.node), newest
        )
        return last_apply if last_apply.state is OperationState.FAILED else newest
    return newest
