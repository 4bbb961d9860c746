"""Reads the stored part of a cluster's backup status."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy.schedule import SnapshotPeriod, get_schedule
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.backups.snapshot import BackupStatus
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.revision import Revision
from fairlead_controller.store.port import Repositories, Store


class BackupStatusReader:
    """Reads clusters' snapshots and schedules."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps = deps
        self._history = ScheduleHistory(deps.store, get_schedule)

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
        period = SnapshotPeriod(revision.first_accepted_at, self._deps.clock.now())
        records = period.put_future_last(records)
        state = BackupState(cluster, period, records)
        if (schedule := state.schedule) is None:
            return BackupStatus(records, since=revision.first_accepted_at)
        enabled_at = await self._history.read_enabled_at(revision)
        return BackupStatus(records, (), schedule.interval_seconds, state.due_at, enabled_at)


class ScheduleHistory:
    """Finds the revision that enabled a schedule, searching only once. `find_schedule` returns None if disabled."""

    def __init__(self, store: Store, find_schedule: Callable[[Cluster], object]) -> None:
        self._store, self._find_schedule = store, find_schedule
        self._enabled_at: dict[tuple[str, int, float], float] = {}

    async def read_enabled_at(self, revision: Revision) -> float:
        """Return the Unix time at which a revision's schedule was enabled."""
        if (key := _get_key(revision)) not in self._enabled_at:
            self._enabled_at[key] = await self._store.read(partial(self._find_enabled_at, newest=revision))
        return self._enabled_at[key]

    def _find_enabled_at(self, repositories: Repositories, newest: Revision) -> float:
        """Return the acceptance time of the oldest revision since which the schedule has always been enabled."""
        enabled_at = newest.accepted_at
        for number in range(newest.number - 1, 0, -1):
            cluster = repositories.clusters.get(newest.cluster, number)
            revision = repositories.clusters.get_revision(newest.cluster, number)
            if cluster is None or revision is None or self._find_schedule(cluster) is None:
                break
            if cached := self._enabled_at.get(_get_key(revision)):
                return cached
            enabled_at = revision.accepted_at
        return enabled_at


def _get_key(revision: Revision) -> tuple[str, int, float]:
    return revision.cluster, revision.number, revision.first_accepted_at
