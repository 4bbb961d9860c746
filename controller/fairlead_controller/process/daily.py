"""Periodic maintenance: creates a daily backup, deletes expired history and shrinks the database.

One task runs all steps every hour. Each step finds its own work, so an interrupted run needs no recovery. History
expires in one transaction per cluster, so other writes can run in between.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Protocol

import structlog

from fairlead_controller.model.event import Event
from fairlead_controller.model.tenant_usage import RETENTION_MONTHS, Month
from fairlead_controller.process.creation_times import correct_creation_times
from fairlead_controller.process.history_expiry import DAY_SECONDS, expire_cluster_history, expire_fleet_history
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError

_log = structlog.get_logger(__name__)

HOUR_SECONDS = 3600.0
WAITING_RETENTION_DAYS = 7  # since its last request: the server is gone or uses another token


class DailyBackups(Protocol):
    """Creates at most one database backup per day."""

    async def backup_if_due(self, now: float) -> Path | None: ...


async def run_maintenance_forever(
    store: Store, backups: DailyBackups, clock: Clock, sleep: Callable[[float], Awaitable[None]] = asyncio.sleep
) -> None:
    """Run the maintenance tasks every hour until canceled."""
    while True:
        await run_maintenance(store, backups, clock.now())
        await sleep(HOUR_SECONDS)


async def run_maintenance(store: Store, backups: DailyBackups, now: float) -> None:
    """Create the daily backup if it is due, delete expired records and shrink the database.

    A failed step is reported, and the other steps still run. If the disk is too full for a backup, they may free space.
    """
    report_failure = partial(_report_failure, store, now)
    async with report_failure():
        for name, number in await store.read(lambda repositories: repositories.clusters.list_unconverted_revisions()):
            async with report_failure():
                await store.write(partial(_convert_revision, name=name, number=number))
    async with report_failure():
        await store.write(partial(correct_creation_times, now=now))
    async with report_failure():
        if backup_path := await backups.backup_if_due(now):
            _log.info("created the daily backup", backup=str(backup_path))
    async with report_failure():
        for expire in await store.write(partial(_prepare_expiry, now=now)):
            async with report_failure():
                if count := await store.write(expire):
                    _log.info("deleted expired history", records=count)
    async with report_failure():
        await store.compact()


def _convert_revision(repositories: Repositories, name: str, number: int) -> None:
    repositories.clusters.convert_revision(name, number)


def _prepare_expiry(repositories: Repositories, now: float) -> list[Callable[[Repositories], int]]:
    """Advance the expiry clock, and return the transactions that delete expired records."""
    previous = repositories.expiry_clock.get()
    clock = previous.advance_to(now)
    repositories.expiry_clock.put(clock)
    if not previous.checked_at:  # The system time cannot be compared with anything yet.
        return []
    now = min(now, clock.time)
    repositories.waiting.prune(now - WAITING_RETENTION_DAYS * DAY_SECONDS)
    if clock.hold_seconds:
        return []
    names = repositories.operations.list_cluster_names() | {cluster.name for cluster in repositories.clusters.all()}
    return [
        partial(expire_fleet_history, now=now),
        partial(_expire_tenant_usage, now=now),
        *(partial(expire_cluster_history, name=name, now=now) for name in sorted(names)),
    ]


def _expire_tenant_usage(repositories: Repositories, now: float) -> int:
    """Delete the usage of tenants in whole months, so that no report has only a part of its month."""
    return repositories.tenant_usage.prune(Month.containing(now).shift(-RETENTION_MONTHS).days.start)


@asynccontextmanager
async def _report_failure(store: Store, now: float) -> AsyncIterator[None]:
    """Log a `FairleadError` in the block and record it as an event, instead of raising it."""
    try:
        yield
    except FairleadError as error:
        _log.error("periodic maintenance failed", error=error.message, next_step=error.next_step)
        event = Event("upkeep-failed", str(error))
        try:
            await store.write(lambda repositories: repositories.events.append(event, now))
        except FairleadError:
            _log.error("cannot write the failure to the event log")
