"""Copies snapshots to the controller's disk, and evicts older ones when that disk is short of space.

All clusters share the disk, so evictions run under one lock and start with a new measurement. Copies run outside the
lock, and the directory itself enforces the reserve. A compressed size is only an estimate, so a copy that does not fit
is tried again with more space, for as long as evictions can provide it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import ceil

from fairlead_controller.backups.copies import SnapshotCopies
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.policy import space as policy
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.backups.records import SnapshotRecords
from fairlead_controller.model.backups.snapshot import (
    BackupFailure,
    BackupStep,
    CopyLocation,
    SnapshotCopy,
    SnapshotRecord,
    SnapshotSpace,
)
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.reasons import Reason

MEASURE_INTERVAL_SECONDS = 60.0
RETRY_SIZE_FACTOR = 1.25
_CONTROLLER_COPY = SnapshotCopy(CopyLocation.CONTROLLER)


class ControllerSpace:
    """The space that the snapshots of all clusters share on the controller."""

    def __init__(self, deps: BackupDependencies, records: SnapshotRecords, copies: SnapshotCopies) -> None:
        self._deps = deps
        self._records = records
        self._copies = copies
        self._lock = asyncio.Lock()
        self._space = SnapshotSpace()

    async def measure_forever(self) -> None:
        """Keep the measurement for `check_retention` current, so that a status request never waits for a disk."""
        while True:
            with suppress(FairleadError):  # the next copy reports the error
                await self._measure()
            await asyncio.sleep(MEASURE_INTERVAL_SECONDS)

    def check_retention(self, state: BackupState) -> tuple[BackupFailure, ...]:
        """Return a failure if the disk cannot store as many snapshots as the cluster's spec requests."""
        fitting = policy.count_fitting(state, self._space)
        if state.schedule is None or fitting is None or fitting >= state.schedule.retention:
            return ()
        message = (
            f"About {fitting} of {state.schedule.retention} snapshots fit, so the oldest are deleted early, except "
            "in S3. Free disk space on the controller's server, or lower `spec.backups.retention`."
        )
        return (BackupFailure(BackupStep.RETAIN, message, 0.0),)

    async def store_copy(self, state: BackupState, record: SnapshotRecord) -> None:
        """Copy a snapshot to the controller, or evict it if newer snapshots need the space. Raises `FairleadError`."""
        required_bytes = policy.estimate_stored_bytes(state, await self._measure(), record)
        await self._evict_for(state, record, required_bytes)
        while error := await self._try_copy(record):
            required_bytes = ceil(RETRY_SIZE_FACTOR * max(required_bytes, self._space.spare_bytes, 1))
            if await self._evict_for(state, record, required_bytes):
                continue
            if policy.can_abandon(state, record) and await self._records.evict_for_space(record):
                return
            raise error

    async def _try_copy(self, record: SnapshotRecord) -> FairleadError | None:
        """Write the copy, and return the error if the disk is full. Other errors are raised."""
        try:
            await self._copies.replicate(record.name, _CONTROLLER_COPY)
        except FairleadError as error:
            if error.reason != Reason.DISK_FULL:
                raise
            return error
        await self._measure()
        return None

    async def _evict_for(self, state: BackupState, incoming: SnapshotRecord, required_bytes: int) -> bool:
        """Free space for a snapshot, and return whether any copy was deleted."""
        working_bytes = policy.compute_working_bytes(state)
        async with self._lock:
            space = await self._measure()
            if space.spare_bytes >= required_bytes + working_bytes:
                return False
            candidates: list[SnapshotRecord] = []
            for cluster in sorted(set(map(parse_cluster_name, space.sizes))):
                candidates += policy.list_evictable(await self._records.read_state(cluster))
            if incoming.name not in state.essential_names:
                candidates = [record for record in candidates if record.named_at < incoming.named_at]
            for record in policy.choose_evictions(candidates, space, required_bytes, working_bytes):
                if await self._records.evict_for_space(record):
                    await self._copies.delete(record, _CONTROLLER_COPY)
            return bool(space.sizes.keys() - (await self._measure()).sizes.keys())

    async def _measure(self) -> SnapshotSpace:
        if self._deps.storages is not None:
            self._space = await self._deps.storages.measure_controller()
        return self._space
