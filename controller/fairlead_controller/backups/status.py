"""Reads the stored part of a cluster's backup status."""

from __future__ import annotations

from functools import partial

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy.schedule import SnapshotPeriod, get_schedule
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.backups.snapshot import BackupStatus
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.store.port import Repositories, Revision


class BackupStatusReader:
    """Reads clusters' snapshots and schedules. The revision that enabled a schedule is searched only once."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps = deps
        self._enabled_at: dict[tuple[str, int, float], float] = {}

    async def read(self, cluster: Cluster) -> BackupStatus:
        """Return the cluster's status, without failures."""
        records, revision = await self._deps.store.read(
            lambda repositories: (
                repositories.snapshots.all(cluster.name),
                repositories.clusters.get_revision(cluster.name),
            )
        )
        if revision is None:
            return BackupStatus(records)
        state = BackupState(cluster, SnapshotPeriod(revision.first_accepted_at, self._deps.clock.now()), records)
        if (schedule := state.schedule) is None:
            return BackupStatus(records, since=revision.first_accepted_at)
        if (key := _get_key(revision)) not in self._enabled_at:
            self._enabled_at[key] = await self._deps.store.read(partial(self._find_enabled_at, newest=revision))
        return BackupStatus(records, (), schedule.interval_seconds, state.due_at, self._enabled_at[key])

    def _find_enabled_at(self, repositories: Repositories, newest: Revision) -> float:
        """Return the acceptance time of the oldest revision since which the schedule has always been enabled."""
        enabled_at = newest.accepted_at
        for number in range(newest.number - 1, 0, -1):
            cluster = repositories.clusters.get(newest.cluster, number)
            revision = repositories.clusters.get_revision(newest.cluster, number)
            if cluster is None or revision is None or get_schedule(cluster) is None:
                break
            if cached := self._enabled_at.get(_get_key(revision)):
                return cached
            enabled_at = revision.accepted_at
        return enabled_at


def _get_key(revision: Revision) -> tuple[str, int, float]:
    return revision.cluster, revision.number, revision.first_accepted_at
