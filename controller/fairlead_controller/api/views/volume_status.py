"""Loads the status of a cluster's volumes from the last listing, without contacting a node or the bucket."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.concurrency.offload import run_sized
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.controllers import ControllerRole
from fairlead_controller.model.revision import Revision
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_controller.plan.status.volume_copy_health import assess_copies
from fairlead_controller.plan.status.volume_health import VolumeStatus, assess_volumes
from fairlead_controller.store.port import Repositories
from fairlead_controller.volumes.cluster.drill import is_drill


async def load_volume_status(deps: ApiDependencies, cluster: Cluster) -> VolumeStatus:
    """Return the health of each volume."""
    since = max((leader.since for leader in deps.get_availability().list_with_role(ControllerRole.LEADER)), default=0.0)
    led_since = since
    enabled_at = 0.0
    if get_volume_schedule(cluster) and (
        revision := await deps.store.read(lambda stored: stored.clusters.get_revision(cluster.name, cluster.revision))
    ):
        enabled_at = await deps.volume_schedules.read_enabled_at(revision)
        since = max(since, enabled_at)
    inventory = await deps.volumes.get_inventory(cluster.name)
    waits = {key: attempt.waits_for for key, attempt in deps.volumes.attempts.items()}
    start_times = {key: attempt.started_at for key, attempt in deps.volumes.attempts.items()}
    now = deps.clock.now()
    status = await run_sized(
        len(inventory.volumes), assess_volumes, cluster, inventory, waits, since, now, enabled_at, start_times
    )
    if not any(volume.node for volume in inventory.volumes):
        return status

    def read_revision(stored: Repositories) -> Revision | None:
        return None if is_drill(stored) else stored.clusters.get_revision(cluster.name, cluster.revision)

    if (revision := await deps.store.read(read_revision)) is None:
        return status
    is_single_server = await deps.store.read(lambda stored: len(stored.nodes.all()) == 1)
    copied_since = max(led_since, await deps.copy_schedules.read_enabled_at(revision))
    copies = assess_copies(cluster, inventory, copied_since, now, is_single_server)
    return replace(status, copies=await run_sized(len(inventory.volumes), tuple, copies))
