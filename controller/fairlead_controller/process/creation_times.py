"""Corrects the creation time of clusters that were created while the controller's clock was ahead.

Snapshots count only from a cluster's creation, so such a cluster would have no scheduled snapshots until that date.
"""

from __future__ import annotations

from fairlead_controller.backups.policy.schedule import CLOCK_TOLERANCE_SECONDS
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.snapshots import parse_snapshot_time


def correct_creation_times(repositories: Repositories, now: float) -> None:
    """Move each creation time that is in the future to `now`.

    The clock may be behind instead. A cluster must not adopt, and later expire, the snapshots of a deleted cluster with
    the same name, so its creation time never moves past a snapshot.
    """
    for name, created_at in repositories.clusters.list_creation_times().items():
        if created_at <= now + CLOCK_TOLERANCE_SECONDS:
            continue
        times = (parse_snapshot_time(record.name) for record in repositories.snapshots.all(name))
        if not any(int(now) <= time < int(created_at) for time in times):
            repositories.clusters.set_creation_time(name, now)
