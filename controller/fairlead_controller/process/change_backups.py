"""Backs up the database after nodes, their labels, their roles, a spec, a CA, a key or an activity have changed.

One task polls a fingerprint of that state, so the code that makes a change does not have to request a backup. A change
between reading the fingerprint and copying the database is in the copy, and only causes one more backup.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog

from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.event import Event
from fairlead_controller.process.backup_space import free_backup_space
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.store.sqlite import backup
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.task import compute_digest

_log = structlog.get_logger(__name__)

CHECK_INTERVAL_SECONDS = 5.0
RETRY_SECONDS = 600.0
PAUSE_FACTOR = 20
"""While a large fleet keeps changing, backups take at most a twentieth of the time."""


async def back_up_changes(
    store: backup.CopyableStore, data_dir: Path, clock: Clock, sleep: Callable[[float], Awaitable[None]] = asyncio.sleep
) -> None:
    """Back up the database after each relevant change, until canceled.

    The state is compared with the newest backup, so a restart misses no change.
    """
    pause = CHECK_INTERVAL_SECONDS
    saved = ""
    while True:
        await sleep(pause)
        started = time.monotonic()
        try:
            fingerprint = await store.read(read_fingerprint)
            if fingerprint:  # an unconfirmed restore may still need an older backup
                await free_backup_space(store, data_dir, clock.now())
            if fingerprint not in ("", saved):
                await asyncio.to_thread(
                    backup.backup_if_changed, data_dir, fingerprint, clock.now(), store.copy_to_file
                )
                saved = fingerprint
            pause = max(CHECK_INTERVAL_SECONDS, PAUSE_FACTOR * (time.monotonic() - started))
        except FairleadError as error:
            await _report_failure(store, error, clock.now())
            pause = RETRY_SECONDS


def read_fingerprint(repositories: Repositories) -> str:
    """Return a digest of the nodes, labels, roles, spec revisions, activities, images and keys, or "" for no backup.

    An unconfirmed restore is not backed up: it would look like the newest backup while a better one is being chosen.
    """
    fleet = repositories.fleets.get()
    nodes = repositories.nodes.all()
    if fleet is None or fleet.restored_at or not nodes:
        return ""
    clusters = repositories.clusters.all()
    state = (
        [(node.id, node.revoked, node.leaves, node.labels) for node in nodes],
        [
            (claim.node_id, claim.cluster, claim.role.value, claim.range_index, claim.birth)
            for claim in repositories.claims.all()
        ],
        [describe_cluster(cluster) for cluster in clusters],
        [(item.id, item.checkpoint) for item in read_activities(repositories, clusters) if item.checkpoint],
        repositories.image_records.read_digest(),
        # Each step of a rotation renames, adds or removes a record.
        [
            (record.name, record.certificate)
            for cluster in clusters
            for record in repositories.cas.list_scope(cluster.name)
        ],
    )
    rotation = repositories.fleet_ca.get_rotation()
    # A backup without the current fleet CA would lock out every agent.
    ca_state = () if rotation is None else (rotation.kept_id,)
    return compute_digest(repr((*state, *ca_state)).encode())[:12]


def describe_cluster(cluster: Cluster) -> tuple[object, ...]:
    """Return the state of a cluster whose change needs a new backup."""
    return (cluster.name, cluster.revision, cluster.phase.value)


async def _report_failure(store: Store, error: FairleadError, now: float) -> None:
    """Report a failed backup in the process log and, if possible, in the event log."""
    _log.error("cannot back up the database after a change", error=error.message, next_step=error.next_step)
    try:
        await store.write(lambda repositories: repositories.events.append(Event("upkeep-failed", str(error)), now))
    except FairleadError:
        _log.error("cannot write the failure to the event log")
