"""Creates the snapshots and runs the rehearsal that a minor upgrade waits for, and stores the results.

The worker is level-triggered: it derives its steps from the stored clusters, so it continues after a restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial

import structlog

from fairlead_controller.backups.creation import SnapshotCreator
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.members import build_slowness_check, require_cluster
from fairlead_controller.backups.policy.upgrades import UpgradeStep, find_reusable_snapshot, find_upgrade_step
from fairlead_controller.backups.records import SYSTEM, SnapshotRecords
from fairlead_controller.backups.rehearsal import Rehearser
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.slowness import extend_timeout

_log = structlog.get_logger(__name__)

MIN_CHECK_SECONDS = 0.2
"""Limits the database reads during a burst of events."""
RETRY_SECONDS = 2.0
UNREACHABLE_TIMEOUT_SECONDS = 180.0
"""How long a step is retried while no node is reachable. This allows for a reboot."""
ERROR_TIMEOUT_SECONDS = 10.0
"""How long a step is retried after other errors. This allows for an etcd election or a restart of Docker."""


@dataclass(frozen=True)
class UpgradeServices:
    """The parts of snapshot management that the worker uses.

    `copy_off_node` returns when a snapshot has a copy off the nodes, or raises `FairleadError`.
    """

    records: SnapshotRecords
    creator: SnapshotCreator
    rehearser: Rehearser
    copy_off_node: Callable[[SnapshotRecord], Awaitable[None]]
    background: BackgroundTasks


class UpgradeWorker:
    """Runs at most one step for each cluster, and cancels it if the upgrade is paused, corrected or undone."""

    def __init__(self, deps: BackupDependencies, services: UpgradeServices) -> None:
        self._deps, self._services = deps, services
        self._running: dict[UpgradeStep, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Check the upgrades now and after every event, which accompanies each change of a phase."""
        feed = self._deps.feed
        while True:
            version = feed.get_version("events")
            self._update_tasks(await self._deps.store.read(_list_steps))
            await asyncio.sleep(MIN_CHECK_SECONDS)
            await feed.wait_for_change("events", version)

    def _update_tasks(self, steps: list[UpgradeStep]) -> None:
        for step in [step for step in self._running if step not in steps]:
            self._running.pop(step).cancel()
        for step in steps:
            if step not in self._running:
                name = f"{step.rolling.phase} of cluster {step.cluster}"
                self._running[step] = self._services.background.start(self._run_step(step, name), name)

    async def _run_step(self, step: UpgradeStep, name: str) -> None:
        async def compute_and_store() -> None:
            # The list of steps may have been read just before an earlier task stored its result.
            if step in await self._deps.store.read(_list_steps):
                result = await self._compute_result(step)
                await self._deps.store.write(partial(_store_result, step=step, result=result))

        try:
            await self._deps.supervisor.run(name, compute_and_store)
        finally:
            # A canceled write may still commit. A resumed upgrade can also have the same step again.
            if self._running.get(step) is asyncio.current_task():
                del self._running[step]
            self._deps.reconciler.wake(step.cluster)
            self._deps.feed.publish("events")

    async def _compute_result(self, step: UpgradeStep) -> RollingOperation:
        """Return the operation with the step's result, or with its error if the retries do not succeed in time."""
        loop, first_failures = asyncio.get_running_loop(), dict[float, float]()
        is_slow = await build_slowness_check(self._deps.store, self._deps.sessions, step.cluster)
        while True:
            try:
                return await (self._rehearse(step) if step.is_rehearsal else self._create_snapshot(step))
            except FairleadError as error:
                message = f"{error.message} {error.next_step}".strip().removesuffix(".")
                timeout = UNREACHABLE_TIMEOUT_SECONDS if isinstance(error, Unreachable) else ERROR_TIMEOUT_SECONDS
                _log.warning("upgrade step failed", cluster=step.cluster, phase=step.rolling.phase, error=error.message)
            except Exception as error:
                message = f"Internal error: {type(error).__name__}. Check the controller's log"
                timeout = ERROR_TIMEOUT_SECONDS
                _log.exception("upgrade step failed", cluster=step.cluster, phase=step.rolling.phase)
            failing_seconds = loop.time() - first_failures.setdefault(timeout, loop.time())
            if failing_seconds >= (extend_timeout(timeout) if is_slow() else timeout):
                return replace(step.rolling, error=message)
            await asyncio.sleep(RETRY_SECONDS)

    async def _create_snapshot(self, step: UpgradeStep) -> RollingOperation:
        services = self._services
        record = find_reusable_snapshot(await services.records.read_state(step.cluster), step.rolling)
        record = record or await services.creator.create(step.cluster, SnapshotKind.PRE_UPGRADE)
        await services.copy_off_node(record)
        return step.with_snapshot(record.name)

    async def _rehearse(self, step: UpgradeStep) -> RollingOperation:
        """Rehearse the upgrade. A lost or damaged snapshot is replaced, because the upgrade would have no backup."""
        rolling, services = step.rolling, self._services
        record = await services.records.get(rolling.upgrade.snapshot)
        if record is None or record.is_damaged:
            record = await services.creator.create(step.cluster, SnapshotKind.PRE_UPGRADE)
            await services.copy_off_node(record)
            return replace(rolling, upgrade=replace(rolling.upgrade, snapshot=record.name))
        cluster = require_cluster(step.cluster, (await services.records.read_state(step.cluster)).cluster)
        if problems := (await services.rehearser.rehearse(cluster, record, SYSTEM)).describe_problems():
            return replace(rolling, error=problems)
        return replace(rolling, upgrade=replace(rolling.upgrade, is_rehearsed=True))


def _list_steps(repositories: Repositories) -> list[UpgradeStep]:
    """Return the pending steps. There are none while the controller's restored database is unconfirmed."""
    steps = list(filter(None, map(find_upgrade_step, repositories.clusters.all())))
    fleet = repositories.fleets.get() if steps else None
    return [] if fleet is not None and fleet.restored_at > 0 else steps


def _store_result(repositories: Repositories, step: UpgradeStep, result: RollingOperation) -> None:
    cluster = repositories.clusters.get(step.cluster)
    if cluster is not None and find_upgrade_step(cluster) == step:
        store_operations(repositories, lifecycle.continue_with(cluster, result))
